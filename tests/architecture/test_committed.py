"""Messages and the manual say that a window is committed, and never that it is held."""

import ast
import re

import pytest

from tests.architecture.source import PRODUCT, ROOT, files, none_of, product

_HOLD = r"(?:holds?|held|holding)"
_UNIT = r"(?:windows?|batch(?:es)?|runs?)"
SAYS_HELD = re.compile(
    rf"(?<![`.]){_HOLD} (?:an? |the |this |that |no |such |any |its )?{_UNIT}\b"
    rf"|\b{_UNIT}(?: \S+)?(?: is| was| are| were)?(?: not)? held\b(?! back)"
    rf"|\bsinks?(?: \S+)?(?: already| does not| do not| could not)? {_HOLD}\b(?![`(]| back)"
    r"|\bnothing held\b",
    re.IGNORECASE,
)
# Authors of connectors and contributors meet the method `hold` on these pages.
PAGES_ON_THE_METHOD = ("design/", "docs/reference/connector_interface.md")


def _sets_code(statement):
    return isinstance(statement, ast.Assign) and ast.unparse(statement.targets[0]) == "code"


def _list_messages(source):
    """Yield each text with its line. Of the docstrings, only an error's template is a message."""
    templates = {
        node.body[0]
        for node in source.nodes
        if isinstance(node, ast.ClassDef) and any(map(_sets_code, node.body))
    }
    docstrings = {
        node.value for node in source.nodes if isinstance(node, ast.Expr) and node not in templates
    }
    for node in source.nodes:
        if isinstance(node, ast.JoinedStr):
            parts = (part.value if isinstance(part, ast.Constant) else "7" for part in node.values)
            yield node.lineno, "".join(parts)
        elif isinstance(node, ast.Constant) and node not in docstrings:
            yield node.lineno, str(node.value)


def _find_held(text):
    return SAYS_HELD.findall(" ".join(text.split()))


@pytest.mark.parametrize("package", PRODUCT)
def test_no_message_says_that_a_window_is_held(package):
    none_of(
        [
            f"{source.path}:{line}: {phrase}"
            for source in product()
            if source.package == package and re.search(_HOLD, source.text)
            for line, text in _list_messages(source)
            for phrase in _find_held(text)
        ]
    )


def test_the_manual_does_not_say_that_a_window_is_held():
    pages = [path for path in files() if re.fullmatch(r"README\.md|docs/.*\.md", str(path))]
    none_of(
        [
            f"{path}: {phrase}"
            for path in pages
            if not str(path).startswith(PAGES_ON_THE_METHOD)
            for phrase in _find_held((ROOT / path).read_text())
        ]
    )


def test_a_commit_is_told_from_other_uses_of_the_word():
    for text in (
        "window 7 held",
        "window 7 is not held by every sink",
        "sink out already holds it",
        "Sink {sink} could not hold {window_id:window}",
        "it holds a window",
        "nothing held",
    ):
        assert _find_held(text), text
    for text in (
        "column id holds NULL in window 7",
        "Input changes holds back 2 MB",
        "next() was called before hold() for window 7",
        "the sink calls `hold`",
    ):
        assert not _find_held(text), text
