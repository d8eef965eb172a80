"""Installs the wheel into a new environment, and runs programs there."""

import os
import re
import subprocess
import sys
import venv
from pathlib import Path

# A test environment borrows our packages, except the kit and those that it must work without.
NOT_BORROWED = re.compile("windowed|pandas|polars|numpy|hypothesis|__pycache__")


def run(command: list[str], where: Path) -> str:
    environment = os.environ | {"PYSPARK_PYTHON": command[0], "PYTHONPATH": ""}
    done = subprocess.run(
        command, env=environment, cwd=where, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def install(home: Path, *arguments: str) -> Path:
    """Install into a new environment and return its Python."""
    # It has no pip of its own, which would take as long as all the rest: this one's fills it.
    venv.create(home / "env", with_pip=False)
    if "--no-deps" in arguments:
        [packages] = (home / "env" / "lib").glob("python*/site-packages")
        # An environment of `make spark-versions` has its own packages before those that it borrows.
        places = [Path(place) for place in sys.path[::-1] if place.endswith("site-packages")]
        for path in {path.name: path for place in places for path in place.glob("*")}.values():
            if not NOT_BORROWED.search(path.name) and path.name != "borrowed.pth":
                (packages / path.name).symlink_to(path)
    python = home / "env" / "bin" / "python"
    pip = [sys.executable, "-m", "pip", "--python", str(python), "--disable-pip-version-check"]
    run([*pip, "install", "--quiet", "--no-compile", *arguments], home)
    return python
