"""Documents: their links lead somewhere, their commands exist, their examples are tested."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from typer.main import get_command

from tests.architecture.source import ROOT, files, none_of
from tests.docs.blocks import DOCS, MOVED
from tests.docs.test_openings import OPENINGS
from windowed.commands.app import app

DOCUMENTS = [path for path in files() if path.suffix == ".md"]
PAGES = [path for path in DOCUMENTS if path.parts[0] == "docs"]
# The messages of released versions print these addresses in docs/.
RELEASED_ADDRESSES = """
    change_input.md#existing-tables change_input.md#filtering cloud.md connecting.md database_log.md
    debezium.md errors.md existing_jobs.md kafka_sink.md lake.md mirror.md other_databases.md
    recordings.md sql.md#types versions.md
    connectors/change_input.md#existing-tables connectors/change_input.md#filtering
    connectors/change_input.md#shared-tables connectors/connecting.md connectors/debezium.md
    connectors/kafka_sink.md connectors/lake.md connectors/other_databases.md
    connectors/sql.md#types connectors/sql_loads.md#a-key-twice-in-one-window
    operating/cloud.md operating/database_log.md operating/redo.md#repairing-without-a-redo
    reference/errors.md reference/json_values.md reference/versions.md
    tasks/chains.md tasks/existing_jobs.md tasks/recordings.md
""".split()  # noqa: SIM905 (a list would have a line for each)


def _text(path: Path) -> str:
    return (ROOT / path).read_text()


def _anchors(text: str) -> set[str]:
    """What GitHub makes of headings: lower case, punctuation gone, spaces to hyphens."""
    headings = re.findall(r"^#+ (.*)$", text, re.MULTILINE)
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


@pytest.mark.parametrize("address", RELEASED_ADDRESSES)
def test_an_address_in_a_released_message_leads_somewhere(address: str) -> None:
    assert _leads_somewhere(address, Path("docs/index.md"))


def test_only_released_messages_lead_to_a_page_that_has_moved() -> None:
    """Such a page holds nothing but links, so today's pages must not send a reader there."""
    assert {DOCS / address.partition("#")[0] for address in RELEASED_ADDRESSES} >= MOVED
    none_of(
        [
            f"{document}: {target}"
            for document in DOCUMENTS
            for target in re.findall(r"\]\(([\w./]+\.md)", _text(document))
            if (ROOT / document.parent / target).resolve() in MOVED
        ]
    )


def test_the_code_names_only_pages_and_headings_of_todays_manual() -> None:
    none_of(
        [
            f"{path}: {address}"
            for path in files()
            if path.suffix == ".py" and path.parts[0] != "tests"
            for address in re.findall(r"\bdocs/([\w/]+\.md(?:#[\w-]+)?)", _text(path))
            if DOCS / address.partition("#")[0] in MOVED
            or not _leads_somewhere(address, Path("docs/index.md"))
        ]
    )


def test_every_page_is_in_the_navigation_and_the_contents() -> None:
    pages = sorted(str(page.relative_to("docs")) for page in PAGES if ROOT / page not in MOVED)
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
