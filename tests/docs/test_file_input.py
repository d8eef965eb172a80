"""docs/file_input.md: its example runs, and the tests that its tables name exist."""

import re

from tests.docs.blocks import DOCS, module_of


def test_the_example_format_decodes_a_file():
    numbers = module_of("file_input.md").FORMAT
    [batch] = numbers.decode(lambda length, at: b"[1, 2]"[at : at + length], "a.json", 0, 6)
    assert batch.to_pydict() == {"number": [1, 2]}


def test_every_case_names_an_existing_test():
    page = (DOCS / "file_input.md").read_text()
    named = re.findall(r"\| `(\w+)`(?: \(soak\))? \|$", page, re.MULTILINE)
    tests = "".join(path.read_text() for path in (DOCS.parent / "tests").rglob("test_*.py"))
    assert len(named) > 40
    assert [name for name in named if f"def test_{name}(" not in tests] == []
