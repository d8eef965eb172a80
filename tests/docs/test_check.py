"""The examples of docs/operating/check.md print what the page shows."""

from tests.docs.blocks import DOCS, module_of


def test_the_example_prints_the_lines_of_the_page(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    module_of("operating/check.md")
    printed = capsys.readouterr().out
    shown = (DOCS / "operating/check.md").read_text().split("```text\n")[1].split("```")[0]
    for line in shown.splitlines():
        assert line.removesuffix("…") in printed
