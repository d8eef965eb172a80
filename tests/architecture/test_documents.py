"""Documents: their links lead somewhere, their commands exist, their examples are tested."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from typer.main import get_command

from tests.architecture.source import ROOT, files, none_of
from tests.docs.test_openings import OPENINGS
from windowed.commands.app import app

DOCUMENTS = [path for path in files() if path.suffix == ".md"]
PAGES = [path for path in DOCUMENTS if path.parts[0] == "docs"]
# An address in docs/ as code and prose write it. It may be the end of a longer path or of a URL.
ADDRESS = re.compile(r"\bdocs/([\w/]+\.md(?:#[\w-]+)?)")


def _text(path: Path) -> str:
    return (ROOT / path).read_text()


def _anchors(text: str) -> set[str]:
    """What GitHub makes of headings: lower case, punctuation gone, spaces to hyphens."""
    prose = re.sub(r"(?ms)^```.*?^```$", "", text)  # A comment in an example is no heading.
    headings = re.findall(r"^#+ (.*)$", prose, re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", h.lower()).replace(" ", "-") for h in headings}


def _leads_somewhere(target: str, document: Path) -> bool:
    name, _, anchor = target.partition("#")
    path = (ROOT / document.parent / name) if name else ROOT / document
    return path.exists() and (not anchor or anchor in _anchors(path.read_text()))


@pytest.mark.parametrize("document", DOCUMENTS, ids=str)
def test_links_lead_somewhere(document: Path) -> None:
    """Relative ones: the file is there, and the heading in it."""
    broken = []
    for target in re.findall(r"\]\((?!https?://|mailto:)([^)\s]+)\)", _text(document)):
        if not _leads_somewhere(target, document):
            broken.append(target)
    none_of(broken)


def test_commands_in_documents_exist() -> None:
    """`make …` has a rule, `windowed …` a command."""
    targets = set(re.findall(r"^([a-z-]+)%?:", _text(Path("Makefile")), re.MULTILINE))
    commands = set(get_command(app).commands)  # type: ignore[attr-defined]
    unknown = []
    for document in DOCUMENTS:
        text = _text(document)
        made = re.findall(r"(?:`|^\s*|\$ )make ([a-z-]+)", text, re.MULTILINE)
        called = re.findall(r"(?:python -m |`|^ *)windowed ([a-z][a-z-]*)", text, re.MULTILINE)
        unknown += [f"{document}: make {name}" for name in set(made) - targets]
        unknown += [f"{document}: windowed {name}" for name in set(called) - commands]
    none_of(unknown)


def test_every_make_target_is_in_its_help() -> None:
    """`make` alone says what there is."""
    text = _text(Path("Makefile"))
    targets = set(re.findall(r"^([a-z-]+):", text, re.MULTILINE)) - {"help"}
    shown = set(re.findall(r'@echo "make ([a-z-]+) ', text))
    assert targets == shown


def test_every_example_is_tested() -> None:
    """One test runs the openings. Python beyond those needs a test of its own in tests/docs."""
    run = "".join(_text(path) for path in files() if path.parts[:2] == ("tests", "docs"))
    untested = []
    for document in DOCUMENTS:
        rest = _text(document).removeprefix(OPENINGS.get(document.stem, ""))
        if "```python\n" in rest and f'{document.name}"' not in run:
            untested.append(str(document))
    none_of(untested)


def _addresses_in(path: Path) -> set[str]:
    text = _text(path)
    if path.suffix == ".py":
        # A message may break an address between two literals.
        text = re.sub(r'"\n\s*f?"(?=[\w/#.-])', "", text)
    return set(ADDRESS.findall(text))


def test_every_address_of_a_page_leads_to_a_page_and_its_heading() -> None:
    """In messages, docstrings, comments and documents, also where the address is not a link."""
    suffixes = {".py", ".md", ".html", ".cfg", ".toml", ".yml"}
    addresses = [
        (path, address)
        for path in files()
        if path.suffix in suffixes and path.parts[0] != "tests"
        for address in sorted(_addresses_in(path))
    ]
    assert any(path.suffix == ".py" and "#" in address for path, address in addresses)
    none_of(
        [
            f"{path}: {address}"
            for path, address in addresses
            if not _leads_somewhere(address, Path("docs/index.md"))
        ]
    )


def test_every_page_is_in_the_navigation_and_the_contents() -> None:
    pages = sorted(str(page.relative_to("docs")) for page in PAGES)
    listed = re.findall(r"^ +- .*: (\S+\.md)$", _text(Path("mkdocs.yml")), re.MULTILINE)
    assert sorted(listed) == pages
    contents = _text(Path("docs/index.md"))
    none_of([page for page in pages if page != "index.md" and f"]({page})" not in contents])
    assert "](docs/index.md" in _text(Path("README.md"))


def test_no_page_links_to_a_file_that_the_site_lacks() -> None:
    """The site has only docs/, and its generator checks only links to pages."""
    none_of(
        [
            f"{page}: {target}"
            for page in PAGES
            for target in re.findall(r"\]\((\.\./[^)\s]*)\)", _text(page))
            if not (ROOT / page.parent / target).resolve().is_relative_to(ROOT.resolve() / "docs")
        ]
    )
