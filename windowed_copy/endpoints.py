"""Recognises the source and the target of `copy`, and finds their tables."""

from __future__ import annotations

import keyword
import os
import re
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Literal

from windowed_copy.line import Line, Mistake
from windowlog.access.buckets.object_store import is_object_url
from windowlog.access.hdfs.paths import is_hdfs
from windowlog.errors import BadArgument
from windowlog.redaction import is_connection_string
from windowlog.templates import is_template

# A password may look like the start of the settings, and a setting after a port may have an @.
_LOGIN = re.compile(r"://[^/:?;\[@]*:(?!\d{1,5}[/?,])[^@]*@")
_DATABASE_FILES = {".duckdb": "duckdb", ".ddb": "duckdb", ".sqlite": "sqlite", ".sqlite3": "sqlite"}
_IN_FILE = re.compile(r"(?s)((?:jdbc:)?(?:duckdb|sqlite)(?:\+\w+)?:(?:///|(?!//)))([^?]+)(.*)")
_LOCAL = re.compile(r"(?s)(file:(?://)?(?=/)|(?!.*://))(.+)()")
_SPREADSHEETS = (".xlsx", ".xlsm", ".xlsb", ".xls", ".ods")
_STREAMS = ("-", "/dev/stdin", "/dev/stdout")
_DEFAULT_SCHEMAS = ("public", "main")
_TOPICS = re.compile(r"//([^/@]+)(?:/([\w.*?-]+(?:,[\w.*?-]+)*))?/?")
EACH_TOPIC = "{topic}"
EACH_TABLE = "{table}"


@dataclass(frozen=True)
class Endpoint:
    """A source or target.

    Attributes:
        kind: "folder", "database", "topic", "delta" or "iceberg".
        place: The connector's first argument.
        tables: The names of the tables or topics.
        options: The connector's arguments that the user has given.
        is_many: The user has named several tables or topics, or a pattern.
    """

    kind: str
    place: str
    tables: list[str]
    options: dict[str, Any]
    is_many: bool = False

    @property
    def routes(self) -> bool:
        """Whether a template names a table after each topic or table."""
        return any(map(is_template, self.tables))

    @property
    def words(self) -> list[str]:
        """The parts of the place, without scheme, login or settings."""
        text = self.place
        if self.kind == "folder" and "://" not in text:
            text = os.path.relpath(text)
        if self.kind == "database":
            text = re.split(r"[?;]\w+=", _LOGIN.sub("://", text))[0].rpartition("@")[2]
        return re.findall(r"\w[\w.-]*", text.rpartition("://")[2])

    @property
    def path(self) -> str | None:
        """The local file or folder, as it is spelled."""
        found = self._parts()
        return found[2] if found else None

    def at(self, path: str) -> Endpoint:
        """Return this endpoint with another spelling of its path."""
        found = self._parts()
        assert found is not None, "it has a path"
        scheme = "" if found[1].startswith("file:") else found[1]
        return replace(self, place=scheme + path + found[3])

    def _parts(self) -> re.Match[str] | None:
        form = {"database": _IN_FILE, "folder": _LOCAL, "delta": _LOCAL}.get(self.kind)
        return form.fullmatch(self.place) if form else None

    def is_at(self, place: str) -> bool:
        """Tell whether `place` is this endpoint's, in any spelling."""
        own, other = self.path, replace(self, place=place).path
        if own is None or other is None:
            return place == self.place
        return os.path.realpath(own) == os.path.realpath(other)


def endpoints(line: Line) -> tuple[Endpoint, Endpoint]:
    """Return the source and the target with their tables, as they were typed."""
    source, target = endpoint(line, "source"), endpoint(line, "target")
    if source.kind == "database":
        names = list(line.from_table or line.table)
        is_many = len(names) > 1 or any(map(is_pattern, names))
        source = replace(source, tables=names, is_many=is_many and "query" not in source.options)
    if target.kind in ("database", "iceberg"):
        names = [*map(bare, source.tables)]
        if source.kind == "topic" and source.is_many:
            names = [EACH_TOPIC] if target.kind == "database" else []
        target = replace(target, tables=list(line.table) or names)
    return source, target


def endpoint(line: Line, side: Literal["source", "target"]) -> Endpoint:
    """Recognise an address by its scheme. The connectors check the rest."""
    text = line.source if side == "source" else line.target
    options = line.source_options if side == "source" else line.target_options
    scheme, colon, rest = text.partition(":")
    if colon and scheme == "kafka":
        return _topics_at(text, side, options)
    if colon and scheme in ("delta", "iceberg"):
        return Endpoint(scheme, rest.removeprefix("//"), [], options)
    if is_folder(text):
        _check_folder(line, side, text)
        return Endpoint("folder", text, [], options)
    if rest.startswith("//") or scheme == "jdbc":
        return Endpoint("database", text, [], options)
    return Endpoint("database", f"{_dialect_of(text)}:///{text}", [], options)


def _topics_at(text: str, side: str, options: dict[str, Any]) -> Endpoint:
    allowed = "Pass kafka://HOST:PORT/TOPIC"
    if found := _TOPICS.fullmatch(text.partition(":")[2]):
        names = list(dict.fromkeys(found[2].split(","))) if found[2] else []
        is_many = len(names) != 1 or is_pattern(names[0])
        if not is_many or (side == "source" and (names or "pattern" in options)):
            return Endpoint("topic", found[1], names, options, is_many)
    if side == "source":
        allowed += ", several topics with commas, or a quoted pattern such as shop.*"
    raise BadArgument(argument=side.upper(), value=text, allowed=allowed)


def is_folder(text: str) -> bool:
    """Tell the address of files from that of a database, a topic or a lake table."""
    scheme, colon, rest = text.partition(":")
    if is_object_url(text) or is_hdfs(text) or (colon and scheme == "file"):
        return True
    has_scheme = rest.startswith("//") or (colon and scheme in ("jdbc", "delta", "iceberg"))
    return not (has_scheme or _dialect_of(text))


def _dialect_of(path: str) -> str | None:
    """Tell a database file by its name. Both databases use `.db`, so there the header decides."""
    if _suffix(path) != ".db":
        return _DATABASE_FILES.get(_suffix(path))
    with suppress(OSError), open(path, "rb") as file:
        head = file.read(16)
        if head == b"SQLite format 3\0":
            return "sqlite"
        if head[8:12] == b"DUCK":
            return "duckdb"
    return None


def _suffix(text: str) -> str:
    return os.path.splitext(text)[1].lower()


def _check_folder(line: Line, side: str, text: str) -> None:
    if "://" not in text and (not text or is_connection_string(text)):
        allowed = "Pass a folder, or a URL such as postgresql://HOST/DATABASE or sqlite:///FILE"
        raise BadArgument(argument=side.upper(), value=text, allowed=allowed)
    if os.path.isdir(text):
        return
    is_source = side == "source"
    if text in _STREAMS:
        file = f"rows.{line.format or 'csv'}"
        reason = "Standard input cannot be read again after a crash, so it cannot be the source."
        why = f"copy the data once you have saved it as {file}"
        if not is_source:
            reason = "Standard output cannot take rows exactly once, so it cannot be the target."
            why = "write a file"
        raise Mistake(reason, (why, line.but(**{side: file})))
    if _suffix(text) in _SPREADSHEETS:
        file = f"{os.path.splitext(text)[0]}.csv"
        saved = "copy a sheet once you have saved it as CSV (in Excel: Save As, CSV UTF-8)"
        why = saved if is_source else "write CSV, which Excel opens"
        raise Mistake("Spreadsheets are not supported.", (why, line.but(**{side: file})))
    if _suffix(text) == ".db" and "://" not in text:
        raise Mistake(
            f"{text} can be a database of SQLite or of DuckDB.",
            ("use SQLite", line.but(**{side: f"sqlite:///{text}"})),
            ("use DuckDB", line.but(**{side: f"duckdb:///{text}"})),
        )


# ----------------------------------------------------------------------------
# Tables


def is_pattern(table: str) -> bool:
    """Tell whether a name stands for all tables that match it."""
    return "*" in table or "?" in table


def bare(table: str) -> str:
    """Return a table's name without its schema."""
    return table.rpartition(".")[2]


def identifier(text: str) -> str:
    """Return a name that a transform's parameter can have."""
    name = re.sub(r"\W+", "_", text.lower()).strip("_")[:50]
    is_free = name.isidentifier() and not keyword.iskeyword(name)
    return name if is_free and name not in ("window", "state") else f"rows_{name}".strip("_")


def with_tables(line: Line, source: Endpoint, target: Endpoint) -> tuple[Endpoint, Endpoint]:
    """Ask the source which tables match, and name them in the target."""
    if source.kind != "database" or "query" in source.options:
        return source, target
    if line.changes and target.kind == "database" and _needs_template(source, target):
        return source, replace(target, tables=[_template(line, source, target)])
    is_found = bool(line.exclude) or any(map(is_pattern, source.tables))
    if is_found:
        from connectors import find_tables

        password = source.options.get("password")
        found = find_tables(source.place, source.tables, line.exclude, password=password)
        source = replace(source, tables=found)
        _check_distinct(line, found)
    names = target.tables
    if line.from_table and all(map(is_pattern, line.table)):
        schema = "".join(line.table).removesuffix("*")
        names = [schema + bare(table) for table in source.tables]
    elif not line.from_table and is_found:
        names = [(_shortest if _has_schemas(target) else bare)(table) for table in source.tables]
    elif not line.from_table and re.match(r"(jdbc:)?sqlite", target.place):
        names = [name if name.lower().startswith("main.") else bare(name) for name in names]
    if target.kind in ("database", "iceberg"):
        target = replace(target, tables=names)
    return source, target


def _has_schemas(target: Endpoint) -> bool:
    return bool(re.match(r"(jdbc:)?(postgres|duckdb)", target.place))


def _needs_template(source: Endpoint, target: Endpoint) -> bool:
    """Tell whether a mirror's tables may come and go, or are told apart only by their schemas."""
    names = [*map(bare, source.tables)]
    return target.routes or any(map(is_pattern, source.tables)) or len(set(names)) < len(names)


def _template(line: Line, source: Endpoint, target: Endpoint) -> str:
    """Return the name of a mirror's tables. Those of one schema keep it, if the target can."""
    if target.routes:
        return target.tables[0]
    if line.from_table:
        if line.table and not is_pattern(line.table[0]):
            offer = "name them after their schemas", line.but(table=())
            raise Mistake("Tables of the same name cannot be given other names.", offer)
        return "".join(line.table).removesuffix("*") + EACH_TABLE
    schema, *others = {_shortest(table).rpartition(".")[0] for table in source.tables}
    is_kept = schema and not (others or is_pattern(schema)) and _has_schemas(target)
    return f"{schema}.{EACH_TABLE}" if is_kept else EACH_TABLE


def _check_distinct(line: Line, tables: list[str]) -> None:
    """Refuse tables of the same name, which a copy tells apart neither by schema nor by case."""
    first: dict[str, str] = {}
    pairs = [
        (one, table)
        for table in tables
        if (one := first.setdefault(_folded(table), table)) != table
    ]
    if pairs:
        offers = [
            (f"leave out {', '.join(names)}", line.but(exclude=(*line.exclude, *names)))
            for names in (dict.fromkeys(side) for side in zip(*pairs, strict=True))
        ]
        reason = (
            f"One copy cannot take both {' and '.join(pairs[0])}, as their names are too alike."
        )
        raise Mistake(reason, *reversed(offers))


def _folded(table: str) -> str:
    """Databases ignore the case of ASCII letters only."""
    return bare(table).encode().lower().decode()


def is_itself(source: Endpoint, target: Endpoint) -> bool:
    """Tell whether the copy would write a table or topic that it reads."""
    shared = _used(source) & _used(target)
    if source.kind == "database" and target.routes:
        # Where the schema is a pattern, only the tables of the default one keep their names.
        read = {
            bare(name) if is_pattern(name.rpartition(".")[0]) else name for name in _used(source)
        }
        shared = read & {_shortest(target.tables[0].replace(EACH_TABLE, bare(one))) for one in read}
    return bool(shared) and "query" not in source.options and source.is_at(target.place)


def _used(end: Endpoint) -> set[str]:
    """Return the tables of the connector, for which -s or -t overrides the flags."""
    named = end.options.get("table")
    return {*map(_shortest, [named] if isinstance(named, str) else end.tables)}


def _shortest(table: str) -> str:
    return bare(table) if table.rpartition(".")[0] in _DEFAULT_SCHEMAS else table
