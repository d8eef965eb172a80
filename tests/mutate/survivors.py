"""Reads the list of the mutants that no ordinary test catches, and compares a run with it.

`survivors/` has a file for each file of the reading list that has such mutants. Empty lines
separate its entries. An entry has one or more headings, as `make mutate` prints them, and then an
indented reason. The reason "Caught by TEST" names a test that the run would leave out, as one that
needs Spark, and `make mutate` runs that test.
"""

import re
from pathlib import Path
from typing import NamedTuple

FOLDER = Path(__file__).with_name("survivors")
_CAUGHT_BY = "Caught by "


class Entry(NamedTuple):
    """One heading of the list, with its reason."""

    file: Path
    heading: str
    reason: str

    @property
    def costly_test(self):
        return self.reason.removeprefix(_CAUGHT_BY) if self.reason.startswith(_CAUGHT_BY) else None


def file_for(path, folder=FOLDER):
    """Return the list of a file of the protocol, such as survivors/windowlog.log.txt."""
    return folder / f"{path.removesuffix('.py').replace('/', '.')}.txt"


def read_entries(folder=FOLDER):
    """Return all entries, by the names of their mutants."""
    entries = {}
    for file in sorted(folder.glob("*.txt")):
        for paragraph in re.split(r"\n\n+", file.read_text().strip("\n")):
            lines = paragraph.splitlines()
            reason = " ".join(line.strip() for line in lines if line.startswith(" "))
            for heading in (line for line in lines if not line.startswith(" ")):
                name = heading.partition(" ")[0]
                if not reason:
                    raise ValueError(f"{file}: add an indented reason below {name}.")
                if name in entries:
                    raise ValueError(f"{file}: {name} is listed twice. Delete one of them.")
                entries[name] = Entry(file, heading, reason)
    return entries


def stale_names(entries, mutants):
    """Return the names of the entries that describe none of these mutants."""
    headings = {mutant.heading for mutant in mutants if mutant.name in entries}
    return [name for name, entry in entries.items() if entry.heading not in headings]


def find_problem(mutant, catcher, entry):
    """Return what a person must do about this result, or None if it agrees with the list."""
    if entry is None:
        return (
            None if catcher else f"survived. Test it, or explain it in {file_for(mutant.path).name}"
        )
    if catcher == entry.costly_test:
        return None
    if catcher is None:
        return f"survived the test that {entry.file.name} names"
    return f"is caught by {catcher}. Delete it from {entry.file.name}"
