"""One benchmark as a command: its options, a folder to write in, the table and the JSON file."""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from rich.console import Console

from benchmarks.harness import machine
from benchmarks.harness.result import Result, save
from benchmarks.harness.table import show

# Beside the project and not in the temp folder, which on many machines is no disk: a sync that
# costs nothing would flatter the log.
SCRATCH = Path(".run/benchmarks")
WIDTH_MIN = 100

Options = Mapping[str, str | Mapping[str, Any]]


def alone[Sizes](
    measure: Callable[[Sizes, Path], Result],
    *,
    full: Sizes,
    quick: Sizes,
    options: Options | None = None,
) -> None:
    """Parse the command line, measure in a folder that goes away afterwards, show and save.

    `options` has a help text for each field of the sizes that the command line may set. For
    a field that is not a number, it has the keywords of `add_argument` instead.
    """
    parser = argparse.ArgumentParser(description="Measure, show a table, write a JSON file.")
    parser.add_argument("--quick", action="store_true", help="use less data; results vary more")
    for field, option in (options or {}).items():
        number: Mapping[str, Any] = {"type": _positive, "metavar": "N", "help": option}
        keywords = number if isinstance(option, str) else option
        parser.add_argument(f"--{field.replace('_', '-')}", default=argparse.SUPPRESS, **keywords)
    given = vars(parser.parse_args())
    is_quick: bool = given.pop("quick")
    sizes: Any = quick if is_quick else full
    script = Path(sys.argv[0])
    name = script.parent.name if script.stem == "__main__" else script.stem
    how_long = "up to two minutes" if is_quick else "some minutes"
    print(f"{name}: measuring takes {how_long} …", file=sys.stderr, flush=True)
    # The libraries in .venv come without bytecode, so each timed program would compile them anew.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    SCRATCH.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=SCRATCH) as scratch:
        folder = Path(scratch).absolute()
        seen = machine.look(folder)
        result = measure(replace(sizes, **given) if given else sizes, folder)
    console = Console(highlight=False)
    # A table that is cut at 80 columns in a CI's log helps nobody.
    console.width = max(console.width, WIDTH_MIN)
    show(result, seen, console)
    path = save(result, seen, quick=is_quick)
    console.print(f"  Saved to {os.path.relpath(path)}", style="dim")
    if result.failures:
        sys.exit("\n".join(result.failures))


def _positive(text: str) -> int:
    if not text.isdecimal() or not int(text):
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number above 0")
    return int(text)
