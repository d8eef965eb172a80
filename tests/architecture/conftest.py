"""The wheel, which is built once."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.architecture.source import ROOT, files


@pytest.fixture(scope="session")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Built from a copy of what is in the project, so that nothing is left in it."""
    home = tmp_path_factory.mktemp("wheel")
    for path in files():
        (home / "source" / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(ROOT / path, home / "source" / path)
    command = [sys.executable, "-m", "build", "--wheel", "--no-isolation", "--outdir", str(home)]
    done = subprocess.run(
        [*command, str(home / "source")], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    [built] = home.glob("*.whl")
    return built
