"""Date patterns as Spark and Java write them, such as dd/MM/yyyy HH:mm[:ss]."""

from __future__ import annotations

import re
from dataclasses import dataclass, field

_TOKEN = re.compile(r"'(?:[^']|'')*'|([A-Za-z])\1*|.", re.DOTALL)
_ZONE = r"(?P<zone>Z|(?:UTC|GMT)?[+-]\d\d(?::?\d\d){0,2}|UTC|GMT)"
_EXPRESSIONS = {
    "yy|uu": r"(?P<year>\d\d)",
    "y|yyyy|uuuu": r"(?P<year>\d{4})",
    "M{3,4}": r"(?P<month>[a-z]{3,9})",
    # Like Spark, a pattern with more than six of these drops what is below microseconds.
    "S{7,9}": r"(?P<fraction>\d{1,6})\d{0,3}",
    "S{1,6}": r"(?P<fraction>\d{1,9})",
    "a": r"(?P<half>[ap]m)",
    "E{1,4}": r"[a-z]{3,9}",
    "X{1,5}|x{1,5}|Z{1,5}|z{1,3}|'Z'": _ZONE,
    r"\[": "(?:",
    r"\]": ")?",
}
_TWO_DIGITS = {"M": "month", "d": "day", "H": "hour", "h": "hour", "m": "minute", "s": "second"}


@dataclass
class DatePattern:
    """A compiled pattern. Raises ValueError with a sentence if it is not supported."""

    text: str
    _expression: re.Pattern[str] = field(init=False, repr=False)

    def __post_init__(self) -> None:
        if "%" in self.text:
            raise ValueError("It is written for Python's strptime")
        tokens = list(_TOKEN.finditer(self.text))
        expression = "".join(map(_translate, tokens))
        letters = {token[1] for token in tokens}
        if "M" not in letters or not letters & {"y", "u"}:
            raise ValueError("It needs a year (yyyy) and a month (MM, because mm is the minute)")
        if ("h" in letters) != ("a" in letters):
            raise ValueError("The hour is HH, or hh together with a for AM and PM")
        try:
            self._expression = re.compile(expression, re.ASCII | re.IGNORECASE)
        except re.error:
            raise ValueError("It has a field twice, or a bracket without its partner") from None

    def __hash__(self) -> int:
        return hash(self.text)

    @property
    def contradicts_iso(self) -> bool:
        """Whether it reads 2026-01-02 as 1 February."""
        return re.match(r"[yu]+\Wd", self.text) is not None

    def day_is_first(self, separator: str) -> bool | None:
        """Return the order of day and month, if it begins with them and this separator."""
        found = re.match(rf"(dd?|MM?){re.escape(separator)}(dd?|MM?)\b", self.text)
        return found[1].startswith("d") if found else None

    def rewrite(self, text: str) -> str | None:
        """Return the text in a form that has only one meaning, or None if it does not match."""
        found = self._expression.fullmatch(text)
        if found is None:
            return None
        part = {name: value for name, value in found.groupdict().items() if value}.get
        year, month, day = part("year", ""), part("month", ""), part("day", "1")
        if len(year) == 2:
            year = f"20{year}"  # As in Spark.
        date = f"{year}-{month}-{day}" if month.isdigit() else f"{day} {month} {year}"
        if not part("hour") and not part("zone"):
            return date
        clock = ":".join(part(name, "0").zfill(2) for name in ("hour", "minute", "second"))
        return f"{date} {clock}.{part('fraction', '0')}{part('half', '')}{part('zone', '')}"


def _translate(found: re.Match[str]) -> str:
    """Return the regular expression for one token of a pattern."""
    token, letter = found[0], found[1]
    if letter in _TWO_DIGITS and len(token) <= 2:
        # A leading zero may be missing only where separators show the field's extent.
        neighbours = found.string[: found.start()][-1:] + found.string[found.end() :][:1]
        digits = r"\d\d" if len(token) == 2 and re.search(r"\w", neighbours) else r"\d\d?"
        return f"(?P<{_TWO_DIGITS[letter]}>{digits})"
    for tokens, expression in _EXPRESSIONS.items():
        if re.fullmatch(tokens, token):
            return expression
    if letter or token == "'":
        raise ValueError(
            f"{token!r} is none of yyyy, yy, MM, MMM, dd, EEE, HH, hh, a, mm, ss, SSS, X "
            "and text in single quotes"
        )
    if token.startswith("'"):
        token = token[1:-1].replace("''", "'") or "'"
    return re.escape(token)
