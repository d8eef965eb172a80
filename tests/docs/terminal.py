"""Follow a page as its reader would: save its files, type its commands and compare their output."""

import os
import re
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

BLOCK = re.compile(r"^```(python|sh|text)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
_SECONDS = re.compile(r"\d+(?:\.\d+)? ?m?s\b(?: \(\d+:\d\d:\d\d\))?")
_NEXT = "-- next block --"
HANG_S = 900


def saving(code):
    """Return the command that does what the first line of a Python block asks for."""
    verb, name = re.match(r"# (Save as|Add to) (\S+)\n", code).groups()
    return f"cat {'>' if verb == 'Save as' else '>>'} {name} <<'END_OF_FILE'\n{code}END_OF_FILE\n"


def shell(script):
    """Return the output of a script that must succeed. Its background jobs end with it."""
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
    with tempfile.TemporaryFile("w+") as output:
        with subprocess.Popen(
            ["bash", "-ec", script],
            env={**os.environ, "PATH": path, "COLUMNS": "120"},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        ) as process:
            try:
                with suppress(subprocess.TimeoutExpired):
                    process.wait(HANG_S)
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
        output.seek(0)
        # bash reports a killed job whenever it notices.
        printed = re.sub(r"(?m)^\S+: line \d+: +\d+ Killed .*\n", "", output.read())
    assert process.returncode == 0, printed
    return printed


def matches(shown, printed):
    """Durations may differ. `…` stands for part of a line, or, if it is alone, for whole lines."""
    lines = _SECONDS.sub("TIME", shown).splitlines()
    pattern = "".join(
        r"(?:.*\n)*" if line == "…" else re.escape(line).replace("…", ".*") + r" *\n"
        for line in lines
    )
    return re.fullmatch(pattern, _SECONDS.sub("TIME", printed)) is not None


def follow(text):
    """Run the blocks in one shell. A `text` block has the output since the previous one."""
    blocks = BLOCK.findall(text)
    typed = {"python": saving, "sh": str, "text": lambda _: f"echo {_NEXT}\n"}
    output = shell("".join(typed[language](code) for language, code in blocks))
    sys.stdout.write(output)
    expected = [code for language, code in blocks if language == "text"]
    for shown, printed in zip(expected, output.split(f"{_NEXT}\n")[:-1], strict=True):
        assert matches(shown, printed), f"The page shows:\n{shown}The output was:\n{printed}"
