"""No file of the project contains a secret, or a path or address of one machine.

The documents also avoid some phrases that leave a reader guessing.
"""

from __future__ import annotations

import re

import pytest

from tests.architecture.source import ROOT, files, none_of

TEXT_FILES = (".py", ".md", ".cfg", ".toml", ".sql", ".properties", ".sh", ".html", "")

# A user's folders, a private network, or an address that only one machine knows.
OF_ONE_MACHINE = re.compile(
    r"(?<![\w.}])/(?:root|work|mnt)/|(?<![\w.}])/(?:home|Users)/(?!user\b|me\b)\w"
    r"|(?<![\d.])(?:10\.\d{1,3}|192\.168|172\.(?:1[6-9]|2\d|3[01]))\.\d{1,3}\.\d{1,3}\b"
    r"|(?:index-url|find-links|trusted-host)"
)
SECRETS = re.compile(
    r"-----BEGIN [A-Z ]*PRIVATE KEY|\bAKIA[0-9A-Z]{16}\b|\bgh[pousr]_\w{30,}\b"
    r"|(?i:(?:password|passwd|secret|token)\s*=\s*[\"'][^\"'{}<>*]{6,}[\"'])"
)
# A release has a number, and a mirror is a table. Tables, rows and objects have versions too.
VAGUE = re.compile(
    r"(?<!table's )(?<!row's )\b(?:earlier|older) (?:version|release)s?\b"
    r"(?! (?:than |such as )?\(?\d+\.\d| of (?:\w+ ){0,2}(?:table|row|key|file|object|schema)s?\b)"
    r"|\bmirrored (?:window )?log|\blog's mirror",
    re.IGNORECASE,
)
HERE = ("tests", "architecture", "test_words.py")


def _lines() -> list[tuple[str, str]]:
    return [
        (f"{path}:{number}", line)
        for path in files()
        if path.suffix in TEXT_FILES and path.parts != HERE and path.name != "LICENSE"
        for number, line in enumerate((ROOT / path).read_text(errors="replace").splitlines(), 1)
    ]


@pytest.mark.slow
def test_nothing_is_of_one_machine() -> None:
    """A fresh clone anywhere has all it needs."""
    lines = _lines()
    assert len(lines) > 1000
    none_of([f"{place}: {line.strip()}" for place, line in lines if OF_ONE_MACHINE.search(line)])


def test_nothing_is_secret() -> None:
    """Neither keys nor passwords, not even in tests."""
    none_of([place for place, line in _lines() if SECRETS.search(line)])


def _find_vague_phrases(text: str) -> list[str]:
    return VAGUE.findall(" ".join(text.split()))


def test_documents_number_a_release_and_call_no_log_a_mirror() -> None:
    """Write "a version before 0.4.0", "earlier versions of the table", "the log's second copy"."""
    none_of(
        [
            f"{path}: {phrase}"
            for path in files()
            if path.suffix == ".md"
            for phrase in _find_vague_phrases((ROOT / path).read_text())
        ]
    )


def test_vague_phrases_are_told_from_clear_ones() -> None:
    for text in (
        "an earlier\nversion",
        "Older versions of the kit",
        "a mirrored log",
        "log's mirror",
    ):
        assert _find_vague_phrases(text), text
    for text in (
        "an older version than 0.4.0",
        "earlier versions of a Delta table",
        "the row's earlier versions",
        "a mirror's log",
    ):
        assert not _find_vague_phrases(text), text


def test_the_expressions_find_what_they_are_for() -> None:
    """Ordinary text does not match."""
    for text in ("/root/x", "at /work/y", "/home/anna/z", "http://10.1.2.3:80", "192.168.0.7"):
        assert OF_ONE_MACHINE.search(text), text
    for text in ("/home/user/in", "a/work/b", "1.10.2.3.4", "127.0.0.1", "state/root/"):
        assert not OF_ONE_MACHINE.search(text), text
    assert SECRETS.search("pass" + "word = 'hunter22'")
    assert not SECRETS.search("password = '***'")
    assert not SECRETS.search("token = 'a'")
