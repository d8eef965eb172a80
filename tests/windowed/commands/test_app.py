"""How commands are found, and their help."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import typer

import windowed
from tests.windowed.worlds import command
from windowed.commands.app import app

PACKAGE = Path(windowed.__file__).parent
GREET = """
def greet(name: str, times: int = 1):
    print(f"Hello, {name}!" * times)
"""


def _run_with_file(folder, name, *arguments):
    """Add one file to a copy of the package, and run `python -m windowed` from that copy."""
    shutil.copytree(PACKAGE, folder / "windowed")
    (folder / "windowed" / "commands" / name).write_text(GREET)
    return subprocess.run(
        [sys.executable, "-m", "windowed", *arguments],
        cwd=folder,
        env=os.environ | {"PYTHONPATH": f"{folder}{os.pathsep}{PACKAGE.parent}"},
        capture_output=True,
        text=True,
        check=False,
    )


def test_one_new_file_is_a_new_command(tmp_path):
    done = _run_with_file(tmp_path, "greet.py", "greet", "you", "--times", "2")
    assert (done.returncode, done.stdout) == (0, "Hello, you!Hello, you!\n"), done.stderr


def test_a_file_without_its_function_is_reported(tmp_path):
    done = _run_with_file(tmp_path, "hello.py", "hello")
    assert done.returncode == 1
    assert "hello.py has no function hello(). Define it, or rename" in done.stderr


@pytest.mark.parametrize("name", typer.main.get_command(app).commands)
def test_the_help_explains_every_argument_and_option(name, capsys):
    assert command(name, "--help") == 0
    printed = "".join(capsys.readouterr().out.split())
    for parameter in typer.main.get_command(app).commands[name].params:
        assert parameter.help, parameter.name
        assert "".join(parameter.help.split()) in printed
