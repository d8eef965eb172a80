"""The schema of JSON values: parsed from DDL, checked, and as Spark and pyarrow have it."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import pyarrow

from windowlog.errors import BadArgument

if TYPE_CHECKING:
    from pyspark.sql.types import StructType


# ----------------------------------------------------------------------------
# A schema as SQL writes it, "id bigint not null, tags array<string>": into the form that Spark's
# own schemas have as JSON. Without Spark, whose parser needs a session and heeds its settings.

# Backquoted name, word, text in quotes, punctuation.
_TOKEN = re.compile(
    r"\s*(?:`((?:[^`]|``)+)`|(\w+)|('(?:[^'\\]|\\.)*'|\"(?:[^\"\\]|\\.)*\")|([<>(),:]))"
)
_END = ""
_NAMES = {
    "boolean": "boolean",
    "tinyint": "byte",
    "byte": "byte",
    "smallint": "short",
    "short": "short",
    "int": "integer",
    "integer": "integer",
    "bigint": "long",
    "long": "long",
    "float": "float",
    "real": "float",
    "double": "double",
    "string": "string",
    "binary": "binary",
    "date": "date",
    "timestamp": "timestamp",
    "timestamp_ltz": "timestamp",
    "timestamp_ntz": "timestamp_ntz",
}
_DECIMALS = ("decimal", "dec", "numeric")


def parse_ddl(text: str) -> dict[str, Any]:
    """Columns, or struct<…>, as a struct in Spark's JSON. ValueError says what is wrong where."""
    words = _Words(text)
    if [word.lower() for word in words.next(2)] == ["struct", "<"]:
        found = _type(words)
    else:
        found = _struct(words, _END)
    words.expect(_END)
    struct: dict[str, Any] = found
    return struct


class _Words:
    """The text's words, one after the other."""

    def __init__(self, text: str) -> None:
        self._words = list(_split(text))
        self._at = 0

    def next(self, count: int) -> list[str]:
        """The next ones, as they stand; they are not taken."""
        return [word for word, _ in self._words[self._at : self._at + count]]

    def take(self) -> str:
        """The next one."""
        word, _ = self._words[self._at]
        self._at = min(self._at + 1, len(self._words) - 1)
        return word

    def takes(self, *wanted: str) -> bool:
        """Take these words if they come next."""
        come = [word.lower() for word in self.next(len(wanted))] == list(wanted)
        if come:
            self._at += len(wanted)
        return come

    def expect(self, wanted: str) -> None:
        """Take this word, or ValueError."""
        if not self.takes(wanted):
            raise ValueError(f"Expected {wanted or 'the end'}{self.place()}")

    def place(self) -> str:
        """Where the next word stands, for messages."""
        word, at = self._words[self._at]
        return f" at character {at + 1}, but found {word}" if word else " at the end"

    def name(self) -> str:
        """A column's name."""
        word, _ = self._words[self._at]
        if word == _END or word in "<>(),:" or word[0] in "'\"":
            raise ValueError(f"Expected a column name{self.place()}")
        self.take()
        return word[1:-1].replace("``", "`") if word[0] == "`" else word


def _split(text: str) -> Iterator[tuple[str, int]]:
    at = 0
    end = len(text.rstrip())
    while at < end:
        match = _TOKEN.match(text, at)
        if match is None:
            raise ValueError(f"The DDL is not valid from character {at + 1} on")
        yield match[0].lstrip(), match.end() - len(match[0].lstrip())
        at = match.end()
    yield _END, end


def _struct(words: _Words, end: str) -> dict[str, Any]:
    fields = [_field(words)]
    while words.takes(","):
        fields.append(_field(words))
    if end:
        words.expect(end)
    return {"type": "struct", "fields": fields}


def _field(words: _Words) -> dict[str, Any]:
    name = words.name()
    words.takes(":")
    kind = _type(words)
    nullable = not words.takes("not", "null")
    if words.takes("comment"):
        words.take()
    return {"name": name, "type": kind, "nullable": nullable, "metadata": {}}


def _type(words: _Words) -> Any:
    place = words.place()
    word = words.take().lower()
    if word in _DECIMALS:
        return _decimal(words)
    if word == "array":
        words.expect("<")
        element = _type(words)
        words.expect(">")
        return {"type": "array", "elementType": element, "containsNull": True}
    if word == "map":
        return _map(words)
    if word == "struct":
        words.expect("<")
        return _struct(words, ">")
    if word not in _NAMES:
        raise ValueError(f"Expected a type{place}. {_TYPES}")
    return _NAMES[word]


def _map(words: _Words) -> dict[str, Any]:
    words.expect("<")
    key = _type(words)
    words.expect(",")
    value = _type(words)
    words.expect(">")
    return {"type": "map", "keyType": key, "valueType": value, "valueContainsNull": True}


def _decimal(words: _Words) -> str:
    digits, scale = "10", "0"
    if words.takes("("):
        digits = words.take()
        if words.takes(","):
            scale = words.take()
        words.expect(")")
    return f"decimal({digits},{scale})"


# ----------------------------------------------------------------------------
# The schema of JSON values: checked, and as Spark and pyarrow have it.
#
# Inside, a schema is a struct in the JSON of Spark's own schemas: a pipeline that runs without
# Spark has one too.

_ARROW = {
    "boolean": pyarrow.bool_(),
    "byte": pyarrow.int8(),
    "short": pyarrow.int16(),
    "integer": pyarrow.int32(),
    "long": pyarrow.int64(),
    "float": pyarrow.float32(),
    "double": pyarrow.float64(),
    "string": pyarrow.string(),
    "binary": pyarrow.binary(),
    "date": pyarrow.date32(),
    "timestamp": pyarrow.timestamp("us", tz="UTC"),
    "timestamp_ntz": pyarrow.timestamp("us"),
}
_DECIMAL = re.compile(r"decimal\((\d+), ?(\d+)\)", re.ASCII)
DECIMAL_DIGITS_MAX = 38
# A schema is read by functions that call themselves.
DEPTH_MAX = 50
_TYPES = (
    "Supported types: boolean, tinyint, smallint, int, bigint, float, double, decimal (up to 38"
    " digits), string, binary, date, timestamp, timestamp_ntz, array, map and struct"
)


def schema_of(value: Any) -> dict[str, Any]:
    """The struct of a StructType or of DDL text. BadArgument for anything else, for types that JSON
    has no form for, and for names that differ in case only."""
    try:
        return _struct_of(_given(value), "", 1)
    except ValueError as error:
        raise BadArgument(argument="schema", value=value, allowed=str(error)) from None


def _given(value: Any) -> Any:
    if isinstance(value, str):
        return parse_ddl(value)
    as_json = getattr(value, "jsonValue", None)
    given = as_json() if callable(as_json) else None
    if not isinstance(given, dict) or given.get("type") != "struct":
        raise ValueError(
            'Pass a StructType, or DDL such as "id bigint not null, tags array<string>"'
        )
    return given


def _struct_of(kind: Any, path: str, depth: int) -> dict[str, Any]:
    folded: dict[str, str] = {}
    fields = []
    for field in kind["fields"]:
        name = field["name"]
        if name.lower() in folded:
            # Spark finds neither of the two, unless a setting of the session says otherwise.
            other = folded[name.lower()]
            raise ValueError(
                f"Columns {path}{name} and {path}{other} have the same name, ignoring case."
                " Remove one of them"
            )
        folded[name.lower()] = name
        inner = _checked(field["type"], f"{path}{name}", depth + 1)
        fields.append({"name": name, "type": inner, "nullable": field["nullable"], "metadata": {}})
    if not fields:
        struct = f"Struct {path[:-1]}" if path else "The schema"
        raise ValueError(f"{struct} has no columns. Add at least one")
    return {"type": "struct", "fields": fields}


def _checked(kind: Any, path: str, depth: int) -> Any:
    if depth > DEPTH_MAX:
        raise ValueError(
            f"Column {path} is nested deeper than {DEPTH_MAX} levels. Use a flatter schema"
        )
    if isinstance(kind, str):
        return _checked_name(kind, path)
    if kind["type"] == "struct":
        return _struct_of(kind, f"{path}.", depth)
    if kind["type"] == "array":
        return {**kind, "elementType": _checked(kind["elementType"], f"{path}[]", depth + 1)}
    if kind["type"] == "map":
        if kind["keyType"] != "string":
            raise ValueError(f"Map {path} must have string keys, as JSON objects do")
        return {**kind, "valueType": _checked(kind["valueType"], f"{path}[]", depth + 1)}
    raise ValueError(f"Column {path} has a user-defined type. {_TYPES}")


def _checked_name(kind: str, path: str) -> str:
    match = _DECIMAL.fullmatch(kind)
    if match is not None:
        digits, scale = int(match[1]), int(match[2])
        if 1 <= digits <= DECIMAL_DIGITS_MAX and scale <= digits:
            return f"decimal({digits},{scale})"
    elif kind in _ARROW:
        return kind
    raise ValueError(f"Column {path} has the type {kind}. {_TYPES}")


def arrow_type(kind: Any) -> pyarrow.DataType:
    """Values of this type as pyarrow has them."""
    if isinstance(kind, str):
        match = _DECIMAL.fullmatch(kind)
        return _ARROW[kind] if match is None else pyarrow.decimal128(int(match[1]), int(match[2]))
    if kind["type"] == "array":
        return pyarrow.list_(arrow_type(kind["elementType"]))
    if kind["type"] == "map":
        return pyarrow.map_(pyarrow.string(), arrow_type(kind["valueType"]))
    return pyarrow.struct(
        [pyarrow.field(field["name"], arrow_type(field["type"])) for field in kind["fields"]]
    )


def spark_type(kind: Any) -> StructType:
    """The struct as Spark has it, everything nullable, as from_json does: Spark does not hand over
    as Arrow what may not be null inside of something that is null (a tombstone)."""
    from pyspark.sql.types import StructType

    return StructType.fromJson(_open(kind))


def _open(kind: Any) -> Any:
    if isinstance(kind, str):
        return kind
    if kind["type"] == "array":
        return {**kind, "elementType": _open(kind["elementType"]), "containsNull": True}
    if kind["type"] == "map":
        return {**kind, "valueType": _open(kind["valueType"]), "valueContainsNull": True}
    fields = [{**field, "type": _open(field["type"]), "nullable": True} for field in kind["fields"]]
    return {**kind, "fields": fields}
