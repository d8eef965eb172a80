"""Guesses the encoding of text that is not UTF-8. A guess is advice, and is never applied."""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

_LINES_MAX, _LINE_BYTES_MAX = 200, 2000
_WORD_CHARACTERS_SHOWN = 20
# Encodings whose share of usual characters is this close to the best one's are offered too.
_NEARLY = 0.9
_SIGNS = "€£¥§°ºª«»·©®\u00b4\u00a0\u2013\u2014\u2018\u2019\u201c\u201d\u201e…•"
_WESTERN = ("äöüßé", "àâçéèêëîïôùûœ", "áéíóúñü¿¡", "áàâãçéêíóôõú", "åäöæøé", "àèéìòù", "áðéíóúýþæö")
_CENTRAL = ("ąćęłńóśźż", "áčďéěíňóřšťúůýž", "áäčďéíľĺňóôŕšťúýž", "áéíóöőúüű", "ăâîşţ", "čćđšž")
_OTHER_SCRIPT = re.compile(r"[^\x00-\x7f]+")
_ACCENT = re.compile(r"(.)([^\x00-\x7f])")
_WORD = re.compile(r"\w*[^\x00-\x7f]+\w*")


class Guess(NamedTuple):
    """An encoding, and a word of the text by which a person can judge it."""

    encoding: str
    word: str


def _latin(alphabets: tuple[str, ...], text: str) -> float:
    """Rate text by the language that has most of its accents. They rarely come in long runs."""
    runs = _OTHER_SCRIPT.findall(text.lower())
    usual = "".join(run for run in runs if len(run) < 4)
    best = max(sum(map(usual.count, letters + _SIGNS)) for letters in alphabets)
    inner_capitals: int = sum(
        before.islower() and at.isupper() for before, at in _ACCENT.findall(text)
    )
    return (best - inner_capitals / 2) / sum(map(len, runs))


def _outdated(text: str) -> float:
    """Rate the encodings of DOS and the old Mac OS, which must fit clearly better."""
    return 0.85 * _latin(_WESTERN, text)


def _alphabet(frequent: str, text: str) -> float:
    """Rate another alphabet. Its ten most frequent letters make up about two thirds of a text."""
    words = _WORD.findall(text)
    whole = (w for w in words if not re.search("[a-zA-Z]", w) and (w[1:].islower() or w.isupper()))
    found = sum(map("".join(whole).lower().count, frequent))
    return min(0.99, found / 0.6 / sum(map(len, _OTHER_SCRIPT.findall(text))))


def _east_asian(encoding: str, common: bytes, text: str) -> float:
    """Rate text by its share of everyday characters, which each standard keeps together."""
    # An accent and the letter after it can look like one such character.
    apart = re.sub(r"(?<=[a-zA-Z])[^\x00-\x7f](?![^\x00-\x7f])|[^\x00-\x7f](?=[a-z])", "", text)
    characters = "".join(_OTHER_SCRIPT.findall(apart))
    found = sum(bool(re.fullmatch(common, each.encode(encoding))) for each in characters)
    # Banks in Japan write names in narrow kana, but most other encodings decode as these too.
    narrow = len(re.findall("[\uff61-\uff9f]", characters)) if encoding == "cp932" else 0
    return (found + 0.7 * narrow) / sum(map(len, _OTHER_SCRIPT.findall(text)))


# Of two with the same rating, the earlier one wins. Korean also looks like everyday Chinese.
_RATINGS: dict[str, Callable[[str], float]] = {
    "cp1252": partial(_latin, _WESTERN),
    "cp1250": partial(_latin, _CENTRAL),
    "cp1254": partial(_latin, ("çğıöşüâ\u0307",)),
    "cp932": partial(_east_asian, "cp932", rb"(?s)[\x81-\x83\x88-\x98]."),
    "cp949": partial(_east_asian, "cp949", rb"[\xa1\xa3\xb0-\xc8][\xa1-\xfe]"),
    "gb18030": partial(_east_asian, "gb18030", rb"[\xa1\xa3\xb0-\xd7][\xa1-\xfe]"),
    "cp950": partial(_east_asian, "cp950", rb"(?s)[\xa1\xa4-\xc6]."),
    "cp1251": partial(_alphabet, "оеаинтсрвл"),
    "cp1253": partial(_alphabet, "αοετινσρηπάέίό"),
    "cp850": _outdated,
    "mac_roman": _outdated,
    "latin-1": partial(_latin, _WESTERN),
}


def guessed_encodings(data: bytes) -> list[Guess]:
    """Return the likely encodings of whole lines, the best first. There is none for UTF-8."""
    if b"\0" in data:
        return _wide(data)
    invalid = (line for line in data.splitlines() if not _is_utf_8(line))
    sample = [line for _, line in zip(range(_LINES_MAX), invalid, strict=False)]
    rated: dict[str, tuple[float, str]] = {}
    for encoding, rate in _RATINGS.items() if sample else ():
        with suppress(UnicodeError, ZeroDivisionError):
            text = "\n".join(line.decode(encoding)[:_LINE_BYTES_MAX] for line in sample)
            rated.setdefault(text, (rate(text), encoding))
    ranked = sorted(rated.items(), key=lambda item: -item[1][0])
    best = max((rating for rating, _ in rated.values()), default=0)
    close = [item for item in ranked if item[1][0] >= min(_NEARLY * best, best)]
    rivals = [text for text, _ in close]
    return [Guess(encoding, _telling_word(text, rivals)) for text, (_, encoding) in close]


def _is_utf_8(line: bytes) -> bool:
    return line.decode("utf-8", "ignore").encode() == line


def _telling_word(text: str, rivals: list[str]) -> str:
    """Choose a word that the other likely encodings spell differently."""
    words = _WORD.findall(text)
    others = [rival for rival in rivals if rival != text]
    own = (word for word in words if not any(word in rival for rival in others))
    return str(next(own, words[0]))[:_WORD_CHARACTERS_SHOWN]


def _wide(data: bytes) -> list[Guess]:
    """Recognise UTF-16 and UTF-32 without a byte order mark by their line ends."""
    for encoding in ("utf-32-le", "utf-32-be", "utf-16-le", "utf-16-be"):
        with suppress(UnicodeError):
            text = data[: len(data) // 4 * 4].decode(encoding, "ignore")
            if ("\n" in text or "\r" in text or text.isascii()) and text and "\0" not in text:
                return [Guess(encoding, text.splitlines()[0][:_WORD_CHARACTERS_SHOWN])]
    return []
