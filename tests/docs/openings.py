"""The example that a page opens with: its blocks, to the end of the first section with output."""

import re
import sys
from contextlib import contextmanager, redirect_stderr
from pathlib import Path

from tests.docs.terminal import BLOCK, matches, saving, shell
from windowed.writers.rules import forget_appends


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
    try:
        yield
    finally:
        files.setWorkingDirectory(usual)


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
            sys.stdout.write(shell(code))
        elif code.startswith(("# Save as", "# Add to")):
            shell(saving(code))
        else:
            forget_appends()
            with redirect_stderr(sys.stdout):
                exec(code, names)
