"""The example that a page opens with: its blocks, to the end of the first section with output."""

import re
import runpy
import sys
from contextlib import contextmanager, redirect_stderr
from pathlib import Path
from unittest.mock import patch

from tests.docs.terminal import BLOCK, matches, saving, shell
from windowed.jobs.writers.rules import forget_appends


def opening_of(text):
    """Return the beginning of a page, or nothing if the page shows no output."""
    found = re.match(r"(?ms).*?^```text$.*?(?=^##+ |\Z)", text)
    return found[0] if found else ""


@contextmanager
def working_in(spark, folder):
    """Have the shared JVM resolve relative paths in the folder, as a reader's own JVM would."""
    hadoop = spark._jvm.org.apache.hadoop.fs
    files = hadoop.FileSystem.getLocal(spark._jsc.hadoopConfiguration())
    usual = files.getWorkingDirectory()
    files.setWorkingDirectory(hadoop.Path(Path(folder).as_uri()))
    system = spark._jvm.java.lang.System
    usual_property = system.setProperty("user.dir", str(folder))  # `once` resolves paths by this.
    try:
        yield
    finally:
        system.setProperty("user.dir", usual_property)
        files.setWorkingDirectory(usual)


def _run_commands(script):
    """A line such as `python job.py monday` runs in this process if that saved file needs Spark.

    The lines before and after it then have a shell each.
    """
    start = 0
    for command in re.finditer(r"(?m)^python (\w+\.py)([\w -]*)$", script):
        program = Path(command[1])
        if program.exists() and "getOrCreate(" in program.read_text():
            sys.stdout.write(shell(script[start : command.start()]))
            start = command.end()
            forget_appends()
            arguments = [program.name, *command[2].split()]
            with patch.object(sys, "argv", arguments), redirect_stderr(sys.stdout):
                runpy.run_path(program.name, run_name="__main__")
    sys.stdout.write(shell(script[start:]))


def run_example(text, capfd):
    """Run the blocks in the current folder. A `text` block has the output since the previous one.

    A Python block that names no file runs in this process, so that it can share Spark's session.
    It sees the names of the blocks before it, but `once` takes it for a new attempt of the job.
    """
    names = {"__name__": "__main__"}
    capfd.readouterr()
    for language, code in BLOCK.findall(text):
        if language == "text":
            printed = capfd.readouterr().out
            assert matches(code, printed), f"The page shows:\n{code}The output was:\n{printed}"
        elif language == "sh":
            _run_commands(code)
        elif code.startswith(("# Save as", "# Add to")):
            shell(saving(code))
        else:
            forget_appends()
            with redirect_stderr(sys.stdout):
                exec(code, names)
