"""design/reading.md: its example of a new format works."""

from tests.docs.blocks import module_of


def test_the_example_format_decodes_a_file():
    numbers = module_of("../design/reading.md").FORMAT
    [batch] = numbers.decode(lambda length, at: b"[1, 2]"[at : at + length], "a.json", 0, 6)
    assert batch.to_pydict() == {"number": [1, 2]}
