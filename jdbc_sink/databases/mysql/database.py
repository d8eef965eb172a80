"""MySQL 8.4 and MariaDB 10.11, and their later versions. See docs/mysql.md."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, ClassVar

import pyarrow
import sqlalchemy as sql

from jdbc_sink.casts.rules import Form
from jdbc_sink.databases.base import (
    RELATION,
    Column,
    Database,
    Origin,
    TableName,
    execute,
    fold,
    mentions,
    quote,
)
from jdbc_sink.databases.guard import Guard
from jdbc_sink.databases.mysql import load as mysql_load
from jdbc_sink.databases.mysql import types as mysql_types
from jdbc_sink.databases.mysql.types import BYTES, INTEGERS, TEXT, UNTYPED, family, sizes
from jdbc_sink.rows import batches_of
from jdbc_sink.values import opaque_type
from windowlog.access.sql.server_errors import diagnose
from windowlog.rows.conversion import is_text
from windowlog.special_kinds import Special

if TYPE_CHECKING:
    from types import ModuleType

    from sqlalchemy import Connection, Engine
    from sqlalchemy.types import TypeEngine

    from jdbc_sink.databases.base import Deletion, Merge, ValueCheck
    from windowlog.access.sql.servers import Password
    from windowlog.rows.declared import Declared

# The collation that compares bytes and does not ignore trailing spaces. Each server has its own
# name for it, and executes only the comment that is meant for it.
_EXACT = "/*M! COLLATE utf8mb4_nopad_bin */ /*!80017 COLLATE utf8mb4_0900_bin */"
_OPTIONS = {"engine": "InnoDB", "row_format": "DYNAMIC", "charset": f"utf8mb4 {_EXACT}"}
_OPTIONS_SQL = " ".join(map("=".join, _OPTIONS.items()))
# Hosted servers and clusters often demand a primary key, even of a temporary table.
_ROW_KEY = "windowed_row BIGINT AUTO_INCREMENT INVISIBLE PRIMARY KEY"
# InnoDB's longest key, and the most that a number or a time takes of it.
_KEY_BYTES = 3072
_NUMBER_BYTES = 32

_MODES_ON = {"STRICT_ALL_TABLES", "NO_AUTO_VALUE_ON_ZERO", "NO_ENGINE_SUBSTITUTION"}
_MODES_OFF = {"", "EMPTY_STRING_IS_NULL", "PAD_CHAR_TO_FULL_LENGTH", "ORACLE", "MAXDB"}
# The server stores a view with the database in front of each table. An alias matches too, and
# names no table.
_QUALIFIED = re.compile(r"(?<![.`])`([^`]+)`\.`([^`]+)`")
_SELECTED = re.compile(r"(?:^select |,)(?:`[^`]+`\.)+`([^`]+)` AS `([^`]+)`")
_REFERRERS = (
    "SELECT table_name, constraint_schema FROM information_schema.referential_constraints"
    " WHERE unique_constraint_schema = %s AND referenced_table_name = %s"
)
_LONGEST_WAIT_S = 365 * 86_400
_TRIED = "windowed_tried_values"

# Error numbers. The drivers report most of these as OperationalError.
_NO_TABLE = (1049, 1146, 1059, 1102, 1103)  # The last three say that no table can have the name.
_NO_DATABASE = 1049
_NO_SAVEPOINT = 1305
_LOCK_WAIT = 1205
_NOT_SUPPORTED = 1235
_DENIED = (1044, 1142, 1143)
_BAD_DATA = {
    *(1292, 1300, 1366, 1367, 3854, 3988),  # not a value of the type or character set
    *(1264, 1690, 1916),  # out of range
    *(1526, 1591),  # no partition for the row
    *(1644, 3819, 4025),  # a trigger's SIGNAL, or a CHECK constraint
    *(3140, 3157),  # invalid JSON
}
# Names that are invalid, repeated or too long; too many columns; keys that are not possible.
_BAD_DEFINITION = {1059, 1060, 1070, 1071, 1117, 1118, 1166, 1167, 1170, 1173, 1300, 3152, 3750}


class MySql(Database):
    """InnoDB tables of MySQL and MariaDB. The same SQL serves both.

    Attributes:
        cuts_seconds: The server drops the digits of a second that a column lacks.
        offset_s: How far the server's clock was ahead of UTC when the sink connected.
    """

    lacks = Database.lacks | Special.WIDE_NAN
    cuts_seconds = False
    offset_s = 0
    _server_in_utc = False
    transactional_ddl = False
    began_in_utc = True
    renames_in_views = False
    notes_origin = True
    creates_schemas = True
    # INSERT IGNORE stores bad values changed, and ON DUPLICATE KEY runs the triggers of an UPDATE.
    ignores_conflicts = False
    checks_merge_key = False
    row_number_sql = "/*M! ROWNUM() */ /*!80017 row_number() OVER () */"
    placeholder_type = UNTYPED
    table_options: ClassVar[Mapping[str, Any]] = {
        f"{dialect}_{name}": value
        for dialect in ("mysql", "mariadb")
        for name, value in _OPTIONS.items()
    }

    # Connections

    def engine(self, given: Any, password: Password = None) -> tuple[Engine, bool]:
        """Return an engine that explains the error for colliding keys."""
        engine, keep = super().engine(given, password)
        sql.event.listen(engine, "handle_error", _explain_collision)
        return engine, keep

    def check_settings(
        self, connection: Connection, schemas: frozenset[str | None]
    ) -> tuple[str, str] | None:
        """Set up the session. The sink never returns a connection to the user's pool."""
        query = (
            "SELECT @@sql_mode, database(), @@character_set_client, version(),"
            " IF(@@time_zone = 'SYSTEM', @@system_time_zone, @@time_zone),"
            " TIMESTAMPDIFF(SECOND, UTC_TIMESTAMP(), NOW())"
        )
        with connection.begin():
            settings: Sequence[Any] = execute(connection, query).one()
            mode, database, charset, version, zone, self.offset_s = settings
            self.cuts_seconds = "TIME_TRUNCATE_FRACTIONAL" in mode or (
                "MariaDB" in version and "TIME_ROUND_FRACTIONAL" not in mode
            )
            # MariaDB keeps the text of JSON. MySQL rounds its numbers to doubles.
            self.nests_as_json = "MariaDB" in version
            self._server_in_utc |= zone in ("UTC", "Etc/UTC", "+00:00")
            modes = ",".join(sorted({*mode.split(","), *_MODES_ON} - _MODES_OFF))
            # Sorting and grouping look only at the first max_sort_length bytes of a text.
            execute(
                connection,
                f"SET sql_mode = '{modes}', autocommit = 0, sql_notes = 1,"
                f" sql_safe_updates = 0, unique_checks = 1, max_sort_length = {_KEY_BYTES + 8},"
                f" sql_big_selects = 1, sql_select_limit = {2**64 - 1}",
            )
        if database is None:
            return "the URL names no database", "Add it, as in mysql://user@host/shop."
        if charset != "utf8mb4":
            return f"its character set {charset} lacks characters", "Connect with charset=utf8mb4."
        return None

    def begin(self, connection: Connection, lock_wait_s: float) -> None:
        """Limit the waits for row and table locks. The server counts whole seconds."""
        seconds = max(1, math.ceil(min(lock_wait_s, _LONGEST_WAIT_S)))
        if connection.info.get("windowed_lock_wait_s") != seconds:
            limits = f"innodb_lock_wait_timeout = {seconds}, lock_wait_timeout = {seconds}"
            execute(connection, f"SET {limits}")
            connection.info["windowed_lock_wait_s"] = seconds
        # Instants that were prepared for UTC must find it after a failover too.
        if self._is_in_utc() and not connection.info.get("windowed_in_utc"):
            execute(connection, "SET time_zone = '+00:00'")
            connection.info["windowed_in_utc"] = True

    def _is_in_utc(self) -> bool:
        return self.old_session or self._server_in_utc

    @contextmanager
    def guard_transaction(self, connection: Connection) -> Iterator[None]:
        """Block statements that commit. A savepoint reveals a commit inside a procedure."""
        execute(connection, f"SAVEPOINT {_GUARD}")
        driver: Any = connection.connection.driver_connection
        seen: list[str] = []
        rolled_back = False

        def ends(statement: str) -> bool:
            seen.append(statement)
            return ends_transaction(statement)

        def lasts() -> bool:
            # Releasing our savepoint would also release one that sql(…) needs for later.
            only_savepoint = len(seen) == 1 and bool(_SAVEPOINT.match(seen[0]))
            return rolled_back or only_savepoint or _has_savepoint(driver)

        with Guard(connection, ends=ends, lasts=lasts).around():
            try:
                yield
            except Exception as error:
                # A deadlock removes the savepoint too, but the window can simply be retried.
                trouble = diagnose(error)
                rolled_back = trouble is not None and trouble.transient
                raise

    @contextmanager
    def sole_use(self, connection: Connection, table: TableName) -> Iterator[None]:
        """Take a lock that outlives the commit before DDL. After an error, the sink disconnects."""
        execute(connection, f"LOCK TABLES {table.quoted(connection)} WRITE")
        yield
        execute(connection, "UNLOCK TABLES")

    # Errors

    def is_data_error(self, error: sql.exc.DBAPIError) -> bool:
        """Add the errors that the drivers do not classify."""
        return super().is_data_error(error) or _number(error) in _BAD_DATA

    def is_bad_definition(self, error: sql.exc.DBAPIError) -> bool:
        """Add the errors that the drivers do not classify."""
        return super().is_bad_definition(error) or _number(error) in _BAD_DEFINITION

    # Catalog. The server compares the names, since lower_case_table_names decides how.

    def schema_of(self, connection: Connection, table: TableName) -> str:
        """Return the given database, or that of the URL."""
        return table.schema or str(connection.dialect.default_schema_name)

    def schemas_with(self, connection: Connection, name: str) -> list[str]:
        """Look in all databases. The catalog hides the tables on which the user has no rights."""
        query = "SELECT table_schema FROM information_schema.tables WHERE table_name = %s"
        return list(connection.exec_driver_sql(query, (name,)).scalars())

    def may_create(self, connection: Connection, table: TableName) -> bool:
        """Prepare the statement that is needed, which checks the rights without running it."""
        if not self.has_schema(connection, table):
            return False
        name = table.quoted(connection)
        probe = f"CREATE TABLE {name} (id INT PRIMARY KEY)"
        if _about(connection, table, "1"):
            probe = f"INSERT INTO {name} (skips) VALUES (0) ON DUPLICATE KEY UPDATE skips = skips"
        return _is_allowed(connection, probe)

    def schema_findings(self, connection: Connection, table: TableName) -> list[str]:
        """Also ask for the right, without which even an existing database is hidden."""
        findings = super().schema_findings(connection, table)
        if findings or self.has_schema(connection, table):
            return findings
        # The same right lets a user create the database.
        if _is_allowed(connection, f"CREATE TABLE {table.quoted(connection)} (id INT PRIMARY KEY)"):
            return []
        remedy = f"create it first, or grant the user CREATE on {table.schema}.*"
        return [f"there is no schema {table.schema} for this user, who may not create it: {remedy}"]

    def origin(self, connection: Connection, table: TableName) -> Origin:
        """Read the table's comment."""
        found = _about(connection, table, "table_comment")
        return Origin.of(found[0][0] if found else None)

    def referrers(self, connection: Connection, table: TableName) -> list[TableName]:
        """Look at all foreign keys that this user may see."""
        place = self.schema_of(connection, table), table.name
        return [TableName(row[0], row[1]) for row in connection.exec_driver_sql(_REFERRERS, place)]

    def has_views(self, connection: Connection, table: TableName) -> bool:
        """Search the definitions. A view of the same database may hide its own from this user."""
        schema = self.schema_of(connection, table)
        query = "SELECT table_schema, view_definition FROM information_schema.views"
        views: Sequence[Any] = execute(connection, query).all()
        return any(
            mentions(text, table) and mentions(text, TableName(schema, None))
            if text
            else place == schema
            for place, text in views
        )

    def has_schema(self, connection: Connection, table: TableName) -> bool:
        """Return whether the table's database exists."""
        query = "SELECT 1 FROM information_schema.schemata WHERE schema_name = %s"
        return not table.schema or bool(connection.exec_driver_sql(query, (table.schema,)).all())

    def is_table(self, connection: Connection, table: TableName) -> bool:
        """Return whether a table of this name exists."""
        found = _about(connection, table, "table_type")
        if not found:
            # The catalog hides a table on which the user has no rights. This raises that error.
            _unless_missing(connection, f"SELECT 1 FROM {table.quoted(connection)} LIMIT 0")
        return any(kind != "VIEW" for (kind,) in found)

    def is_view(self, connection: Connection, table: TableName) -> bool:
        """Return whether a view of this name exists."""
        return any(kind == "VIEW" for (kind,) in _about(connection, table, "table_type"))

    def is_writable_view(self, connection: Connection, table: TableName) -> bool:
        """Return whether the server calls the view updatable."""
        return any(flag == "YES" for (flag,) in _about(connection, table, "is_updatable", "views"))

    def columns(self, connection: Connection, table: TableName) -> dict[str, Column]:
        """Return the columns of an existing table by lower-case name."""
        found = {}
        query = (
            "SELECT 1 FROM information_schema.triggers"
            " WHERE event_object_schema = %s AND event_object_table = %s"
            " AND action_timing = 'BEFORE' AND event_manipulation = 'INSERT'"
        )
        place = self.schema_of(connection, table), table.name
        may_fill = connection.exec_driver_sql(query, place).first() is not None
        for row in _show(connection, "FULL COLUMNS", table):
            name, declared, collation, nullable, _, default, extra = row[:7]
            generated = bool(re.search("(VIRTUAL|STORED) GENERATED", extra))
            filled = generated or default is not None or "auto_increment" in extra
            kind = mysql_types.normalized(declared, nullable=nullable == "YES")
            found[fold(name)] = Column(
                name,
                kind,
                filled or nullable == "YES",
                generated,
                collation,
                "auto_increment" in extra,
                refuses_null=nullable != "YES" and not may_fill,
            )
        return found

    def numbered_column(self, connection: Connection, table: TableName) -> str | None:
        """Return the AUTO_INCREMENT column."""
        columns = _show(connection, "COLUMNS", table)
        return next((each.Field for each in columns if "auto_increment" in each.Extra), None)

    def unique_keys(self, connection: Connection, table: TableName) -> list[list[str]]:
        """Return all unique indexes. An expression is a column without a name."""
        keys = _unique_indexes(connection, table)
        return list(keys.values()) or self._keys_of_view(connection, table)

    def primary_key(self, connection: Connection, table: TableName) -> list[str]:
        """Return the index that has the name PRIMARY."""
        return _unique_indexes(connection, table).get("PRIMARY", [])

    def _keys_of_view(self, connection: Connection, table: TableName) -> list[list[str]]:
        """Return the keys of the one table that a view reads, under the view's names."""
        for (text,) in _about(connection, table, "view_definition", "views"):
            bases = [each for each in _named_in(text) if _about(connection, each, "1")]
            names = dict(_SELECTED.findall(text or ""))
            keys = self.unique_keys(connection, bases[0]) if len(bases) == 1 else []
            return [[names.get(column, "") for column in key] for key in keys]
        return []

    def dependents(self, connection: Connection, table: TableName) -> list[TableName]:
        """Look for foreign keys with ON DELETE CASCADE or SET NULL."""
        query = f"{_REFERRERS} AND delete_rule IN ('CASCADE', 'SET NULL')"
        found = []
        for each in _behind(connection, table):
            place = self.schema_of(connection, each), each.name
            found += [TableName(row[0], row[1]) for row in connection.exec_driver_sql(query, place)]
        return found

    def triggers(self, connection: Connection, table: TableName) -> list[str]:
        """Name those that this user may see."""
        query = (
            "SELECT trigger_name FROM information_schema.triggers"
            " WHERE event_object_schema = %s AND event_object_table = %s"
        )
        place = self.schema_of(connection, table), table.name
        return list(connection.exec_driver_sql(query, place).scalars())

    def may_keep_rows(self, connection: Connection, table: TableName) -> bool:
        """Return False, since a trigger can stop a DELETE only by an error."""
        return False

    def longest_text(self, connection: Connection) -> int:
        """Leave room for the escapes of a text, and for the rest of its statement."""
        return int(execute(connection, "SELECT @@max_allowed_packet").scalar_one() * 0.45)

    def server_zone(self, connection: Connection) -> str:
        """Return the server's setting. Its names for the system's zone, like CST, are ambiguous."""
        query = "SELECT IF(@@global.time_zone = 'SYSTEM' AND @@system_time_zone = 'UTC', 'UTC',"
        return str(execute(connection, f"{query} @@global.time_zone)").scalar_one())

    def inexact_keys(
        self, connection: Connection, table: TableName, columns: Sequence[str]
    ) -> list[str]:
        """Accept every collation, since `merge_statements` fails if two keys do collide."""
        return []

    def table_findings(
        self, connection: Connection, table: TableName, key: Sequence[str]
    ) -> list[str]:
        """Refuse storage engines without transactions, such as MyISAM, Aria and MEMORY."""
        query = "SELECT engine FROM information_schema.engines WHERE transactions = 'YES'"
        return [
            f"its storage engine {engine} cannot roll back:"
            f" run ALTER TABLE {each.quoted(connection)} ENGINE=InnoDB"
            for each in _behind(connection, table)
            for (engine,) in _about(connection, each, "engine")
            if engine not in ("InnoDB", None)
            and engine not in execute(connection, query).scalars().all()
        ]

    def definition(self, connection: Connection, table: TableName) -> str:
        """Return the CREATE TABLE statement, without the counter that each insert moves."""
        found = _unless_missing(connection, f"SHOW CREATE TABLE {table.quoted(connection)}")
        return re.sub(r" AUTO_INCREMENT=\d+", "", found[0][1]) if found else ""

    # Types

    def column_types(self, schema: pyarrow.Schema) -> tuple[dict[str, str], list[str]]:
        """Map the Arrow types, and report those that cannot be stored."""
        kinds = {field.name: mysql_types.declared_type(field.type) for field in schema}
        findings = [
            f"column {field.name} is {opaque_type(field.type) or field.type}:"
            " MySQL and MariaDB cannot store this type, so cast it"
            for field in schema
            if not kinds[field.name]
        ]
        return {name: kind for name, kind in kinds.items() if kind}, findings

    def own_type(self, kind: str, declared: Declared | None, present: str = "") -> str:
        """Give a text the type that it has in its source."""
        if declared is None or kind != TEXT:
            return kind
        return mysql_types.source_type(declared, is_mariadb=self.nests_as_json)

    def fits(self, source: str, target: str) -> bool:
        """Also accept narrower texts and times, whose values `value_check` examines."""
        return mysql_types.fits(source, target)

    def arrow_type(self, kind: str) -> pyarrow.DataType:
        """Return the type that values must have to be stored in this column."""
        return mysql_types.arrow_type(kind)

    def key_types(self, kinds: Mapping[str, str]) -> Mapping[str, str]:
        """Share the longest possible key among its texts and bytes."""
        long = sum(kind in (TEXT, BYTES) for kind in kinds.values())
        each = (_KEY_BYTES - _NUMBER_BYTES * (len(kinds) - long)) // max(1, long)
        bounded = {TEXT: f"VARCHAR({each // 4})", BYTES: f"VARBINARY({each})"}
        return {name: bounded.get(kind, kind) for name, kind in kinds.items()}

    def exact_text(self, length: int | None) -> TypeEngine[str]:
        """Avoid TEXT, which ends at 64 KB. The collation comes from `table_options`."""
        from sqlalchemy.dialects.mysql import LONGTEXT

        return LONGTEXT() if length is None else sql.String(length)

    def form(self, column: Column | None) -> Form:
        """Go by the type, the collation and the server's way with fractions of a second."""
        kind, collation = (column.type, column.collation) if column else ("", None)
        cuts, is_mariadb = self.cuts_seconds, self.nests_as_json
        return mysql_types.form_of(kind, collation, cuts=cuts, is_mariadb=is_mariadb)

    def has_order(self, kind: str) -> bool:
        """Exclude JSON."""
        return kind != "JSON"

    def sum_type(self, summand: str) -> str | None:
        """Widen integers to 64 bits, and decimals to Spark's 38 digits."""
        if family(summand) == "DECIMAL":
            digits, places = sizes(summand)
            return f"DECIMAL({max(38, digits)},{places})"
        if summand in ("BIGINT UNSIGNED", "DOUBLE", UNTYPED):
            return summand
        return "BIGINT" if summand in INTEGERS else "DOUBLE" if summand == "FLOAT" else None

    # SQL

    def create_statements(self, table: str, definition: str, origin: Origin) -> list[str]:
        """Give the table its comment in the same statement, since each one commits."""
        return [f"CREATE TABLE {table} {definition} COMMENT '{origin.value}'"]

    def merge_statements(self, merge: Merge) -> list[str]:
        """Use ON DUPLICATE KEY UPDATE, and fail if the row that it finds has another key."""
        if merge.serials:
            # For a new key, the id is NULL, and only then does the server take a number.
            merge = merge.with_stored_ids("LEFT JOIN")
        # No name can contain NUL, so it marks the new row until VALUES() takes its place. Unlike
        # an alias, VALUES() has the stored column's type and collation.
        old, new = merge.table, "\0"
        condition = merge.condition(old, new)
        values = {merge.key[0]: _same_key_sql(merge.key, old, new)}
        for column, value in merge.updates(old, new).items():
            values[column] = f"IF({condition}, {value}, {old}.{column})" if condition else value
        updates = ", ".join(f"{old}.{column} = {value}" for column, value in values.items())
        for column in sorted(merge.columns, key=len, reverse=True):
            updates = updates.replace(f"{new}.{column}", f"VALUES({old}.{column})")
        insert = f"INSERT INTO {old} ({', '.join(merge.columns)}) {merge.rows}"
        return [f"{insert} ON DUPLICATE KEY UPDATE {updates}"]

    def delete_sql(self, deletion: Deletion) -> str:
        """Start from the window's rows. Scanning the table instead would lock all of its rows."""
        return (
            f"DELETE target FROM ({deletion.rows}) gone STRAIGHT_JOIN {deletion.table} AS target"
            f" ON {deletion.condition}"
        )

    def cast_sql(self, value: str, kind: str, column: Column) -> str:
        """Move an instant to the session's zone, from which a TIMESTAMP column moves it back."""
        if kind == TEXT and family(column.type) in ("TIME", "DECIMAL"):
            # As text they would sort wrongly, and be compared with a decimal as doubles.
            return f"CAST({value} AS {column.type})"
        if kind != mysql_types.INSTANT or self._is_in_utc():
            return value
        local = f"CONVERT_TZ({value}, '+00:00', @@time_zone)"
        returns = f"CONVERT_TZ({local}, @@time_zone, '+00:00') <=> {value}"
        failure = f"CAST(CONCAT('instant ', {value}, ' UTC is in a repeated hour') AS SIGNED)"
        return f"IF(IF({returns}, 1, {failure}), {local}, NULL)"

    def lookup_sql(self, value: str, column: Column) -> str:
        """Give a text the column's collation. With another, the index cannot be used."""
        if column.collation in (None, "binary"):
            return value
        charset = str(column.collation).partition("_")[0]
        return f"CONVERT({value} USING {charset}) COLLATE {column.collation}"

    def staging_table_sql(self, table: str, columns: str) -> str:
        """Return the statement that creates a staging table."""
        # On MariaDB, the key's counter would let only one task load at a time.
        return f"CREATE TABLE {table} ({columns} /*!80023 , {_ROW_KEY} */) {_OPTIONS_SQL}"

    def window_column_statements(self, table: str, column: str) -> list[str]:
        """Add an index, without which the DELETE would read and lock all rows."""
        return [f"ALTER TABLE {table} ADD INDEX ({column})"]

    def retype_sql(self, column: str, kind: str) -> str:
        """Return the clause that replaces the placeholder type."""
        return f"MODIFY COLUMN {column} {kind}"

    def widening_statements(
        self, connection: Connection, table: TableName, column: Column, kind: str
    ) -> list[str]:
        """Repeat the rest of the column's definition, which MODIFY would otherwise drop."""
        has_text = family(kind) in ("CHAR", "VARCHAR", TEXT)
        collation = f" COLLATE {column.collation}" if has_text and column.collation else ""
        return self._modified(connection, table, column, lambda _, rest: kind + collation + rest)

    def _modified(
        self,
        connection: Connection,
        table: TableName,
        column: Column,
        edit: Callable[[str, str], str],
    ) -> list[str]:
        """`edit` makes the column's definition of its present type, and of all that follows it."""
        name = quote(connection, column.name)
        sized = r"\w+(?:\((?:[\d,]|'(?:[^']|'')*')+\))?"
        declared = rf"{sized}(?: unsigned| zerofill| (?:CHARACTER SET|COLLATE) \w+)*"
        line = rf"(?m)^  [`\"]?{re.escape(name[1:-1])}[`\"]? ({declared})(.*?),?$"
        found = re.search(line, self.definition(connection, table))
        alter = f"ALTER TABLE {table.quoted(connection)} MODIFY COLUMN {name}"
        return [f"{alter} {edit(found[1], found[2])}"] if found else []

    def descending_sql(self, value: str) -> str:
        """Leave out NULLS LAST, since NULL is the smallest value anyway."""
        return f"{value} DESC"

    def sum_sql(self, column: str, kind: str) -> str:
        """Add zero, since MySQL notices that a double overflowed only in an addition."""
        return f"sum({column}) + 0"

    def order_sql(self, column: str, kind: str) -> str:
        """Compare texts by their UTF-8 bytes, whatever the column's collation."""
        return f"CONVERT({column} USING utf8mb4) {_EXACT}" if kind == TEXT else column

    # Following a source's migrations

    @contextmanager
    def sole_migration(self, connection: Connection, name: str) -> Iterator[None]:
        """Take a lock of the session, which lasts until a killed driver's ALTER TABLE has ended."""
        lock = "SHA2(CONCAT(database(), %s), 256)"
        take = f"SELECT GET_LOCK({lock}, @@lock_wait_timeout)"
        try:
            is_ours = connection.exec_driver_sql(take, (name,)).scalar()
        except sql.exc.DBAPIError as error:
            if _number(error) != _NOT_SUPPORTED:
                raise
            yield  # Some versions of Galera have no such locks.
            return
        if not is_ours:
            failure = connection.dialect.loaded_dbapi.OperationalError
            cause = failure(_LOCK_WAIT, "Lock wait timeout exceeded: another run alters the tables")
            raise sql.exc.OperationalError(None, None, cause)
        yield
        # After an error, the sink disconnects.
        connection.exec_driver_sql(f"SELECT RELEASE_LOCK({lock})", (name,))

    def renaming_statements(
        self, connection: Connection, table: TableName, names: Mapping[str, str]
    ) -> list[str]:
        """Use one statement, so that a kill leaves all names or none."""
        pairs = ((quote(connection, old), quote(connection, new)) for old, new in names.items())
        changes = ", ".join(f"RENAME COLUMN {old} TO {new}" for old, new in pairs)
        return [f"ALTER TABLE {table.quoted(connection)} {changes}"]

    def relaxing_statements(
        self, connection: Connection, table: TableName, column: Column
    ) -> list[str]:
        """Repeat the rest of the column's definition."""

        def edit(kind: str, rest: str) -> str:
            return f"{kind} NULL{re.sub('^ NOT NULL', '', rest)}"

        return self._modified(connection, table, column, edit)

    def unkeying_statements(
        self, connection: Connection, table: TableName, key: Sequence[str]
    ) -> list[str]:
        """Drop the index, whose name is PRIMARY for a primary key."""
        return [
            f"ALTER TABLE {table.quoted(connection)} DROP INDEX {quote(connection, name)}"
            for name, columns in _unique_indexes(connection, table).items()
            if set(map(fold, columns)) == set(map(fold, key))
        ]

    @contextmanager
    def unconvertible(
        self, connection: Connection, table: TableName, column: Column, kind: str
    ) -> Iterator[str]:
        """Store each value in both types, since CAST knows only few, and note those that agree."""
        name, types = quote(connection, column.name), (column.type, kind)
        mark = f"UNHEX(SHA2({name}, 256))"
        is_printed = any(is_text(self.arrow_type(each)) for each in types)
        same = "CAST(CONCAT({}) AS BINARY)" if is_printed else "{}"
        columns = f"mark BINARY(32) PRIMARY KEY, given {column.type}, converted {kind}"
        values = f"{mark}, {name}, {name} FROM {table.quoted(connection)} WHERE {name} IS NOT NULL"
        differ = f"NOT {same.format('given')} <=> {same.format('converted')}"
        execute(connection, f"CREATE TEMPORARY TABLE {_TRIED} ({columns}) {_OPTIONS_SQL}")
        execute(connection, f"INSERT IGNORE INTO {_TRIED} SELECT {values}")
        execute(connection, f"DELETE IGNORE FROM {_TRIED} WHERE {differ}")
        yield f"{mark} NOT IN (SELECT {_TRIED}.mark FROM {_TRIED})"
        execute(connection, f"DROP TEMPORARY TABLE {_TRIED}")

    def checks_json(self, connection: Connection, table: TableName, column: Column) -> bool:
        """Look for the check that MariaDB makes of the type JSON."""
        check = f"CHECK (json_valid({quote(connection, column.name)}))"
        return check in self.definition(connection, table).replace('"', "`")

    def retyping_statements(
        self, connection: Connection, table: TableName, column: Column, kind: str
    ) -> list[str]:
        """Leave out the default and the check, which are meant for the old type."""

        def edit(_: str, rest: str) -> str:
            kept = re.findall(r"^ NOT NULL| COMMENT '(?:[^'\\]|\\.|'')*'", rest)
            return kind + "".join(kept)

        return self._modified(connection, table, column, edit)

    # Reading rows

    def read_sql(self, column: str, kind: pyarrow.DataType, stored: str) -> str:
        """Read a TIMESTAMP as microseconds, which do not depend on the session's zone."""
        if pyarrow.types.is_string(kind) and stored == "TIME(6)":
            # Other databases print no trailing zeros.
            return f"TRIM(TRAILING '.' FROM TRIM(TRAILING '0' FROM CAST({column} AS CHAR)))"
        if kind == pyarrow.float32():
            return f"{column} + 0e0"  # The server prints only six digits of a FLOAT.
        if pyarrow.types.is_integer(kind):
            return f"{column} + 0"  # A BIT would come as bytes.
        if pyarrow.types.is_string(kind):
            return f"CAST({column} AS CHAR)"
        is_instant = pyarrow.types.is_timestamp(kind) and kind.tz
        return f"CAST(UNIX_TIMESTAMP({column}) * 1000000 AS SIGNED)" if is_instant else column

    def latest_sql(self, query: str) -> str:
        """Lock the rows. A plain SELECT would see them as they were at the first read."""
        return f"{query} FOR UPDATE"

    # Loading rows

    bad_value = staticmethod(mysql_types.bad_value)

    def value_check(self, kind: str, column: Column) -> ValueCheck | None:
        """Return a check for what this column would change even in strict mode."""
        is_parsed = kind == TEXT and family(column.type) == "TIME"
        return None if is_parsed else mysql_types.value_check(column.type)

    @contextmanager
    def relation(self, connection: Connection, rows: pyarrow.Table) -> Iterator[str]:
        """Fill a temporary table. A rollback does not remove it, so one may be left over."""
        kinds, _ = self.column_types(rows.schema)
        columns = ", ".join(f"{quote(connection, name)} {kind}" for name, kind in kinds.items())
        execute(connection, f"DROP TEMPORARY TABLE IF EXISTS {RELATION}")
        definition = f"({columns} /*!80023 , {_ROW_KEY} */ /*M! , {_ROW_KEY} */) {_OPTIONS_SQL}"
        execute(connection, f"CREATE TEMPORARY TABLE {RELATION} {definition}")
        self.append(connection, rows, RELATION)
        yield RELATION

    def append(self, connection: Connection, rows: pyarrow.Table, table: str) -> None:
        """Load the rows through the driver's own connection."""
        schema, batches = rows.schema, batches_of(rows)
        failure = connection.dialect.loaded_dbapi.Error
        try:
            mysql_load.load_rows(connection.connection.driver_connection, table, schema, batches)
        except failure as error:
            raise sql.exc.DBAPIError.instance(None, None, error, failure) from None

    def task_loader(self) -> ModuleType | None:
        """Return the module that loads rows."""
        return mysql_load


def _number(error: Exception) -> int | None:
    """Return the server's or the driver's number for an error."""
    cause = error.orig if isinstance(error, sql.exc.DBAPIError) else error
    return cause.args[0] if cause and cause.args and isinstance(cause.args[0], int) else None


def _is_allowed(connection: Connection, statement: str) -> bool:
    try:
        connection.exec_driver_sql("PREPARE windowed_probe FROM %s", (statement,))
    except sql.exc.DBAPIError as error:
        if _number(error) in (*_DENIED, _NO_DATABASE):
            return _number(error) == _NO_DATABASE
        raise
    execute(connection, "DEALLOCATE PREPARE windowed_probe")
    return True


def _behind(connection: Connection, table: TableName) -> list[TableName]:
    """Return the table, and those that it reads if it is a view whose definition can be seen."""
    found = [table]
    for each in found:
        for (text,) in _about(connection, each, "view_definition", "views"):
            found += [name for name in _named_in(text) if name not in found]
    return found


def _named_in(definition: str | None) -> list[TableName]:
    pairs = dict.fromkeys(_QUALIFIED.findall(definition or ""))
    return [TableName(name, schema) for schema, name in pairs]


def _about(
    connection: Connection, table: TableName, what: str, among: str = "tables"
) -> Sequence[Any]:
    query = f"SELECT {what} FROM information_schema.{among} WHERE table_schema=%s AND table_name=%s"
    schema = table.schema or connection.dialect.default_schema_name
    return connection.exec_driver_sql(query, (schema, table.name)).all()


def _unless_missing(connection: Connection, query: str) -> Sequence[Any]:
    try:
        return execute(connection, query).all()
    except sql.exc.DBAPIError as error:
        if _number(error) in _NO_TABLE:
            return []
        raise


def _unique_indexes(connection: Connection, table: TableName) -> dict[str, list[str]]:
    keys: dict[str, list[str]] = {}
    for part in _show(connection, "INDEX", table):
        if not part.Non_unique:
            keys.setdefault(part.Key_name, []).append(part.Column_name or "")
    return keys


def _show(connection: Connection, what: str, table: TableName) -> Sequence[Any]:
    return execute(connection, f"SHOW {what} FROM {table.quoted(connection)}").all()


# ----------------------------------------------------------------------------
# Keys that collide
#
# ON DUPLICATE KEY UPDATE changes whichever row any unique index finds. That can be the row of 'a'
# for the key 'A', or a row that only has the same email address.

_COLLISION = re.compile(r"(?s)value: '(key .* collides with the stored key .*)'$")
_REPEATED_HOUR = re.compile(r"value: '(instant .* is in a repeated hour)'$")
# The server quotes at most 128 characters of a value.
_SHOWN_KEY = 44


def _same_key_sql(key: Sequence[str], old: str, new: str) -> str:
    """Return SQL for the first key column, which fails unless both rows have the very same key."""

    def shown(row: str) -> str:
        parts = ", ".join(f"CONVERT({row}.{column} USING utf8mb4)" for column in key)
        return f"QUOTE(LEFT(CONCAT_WS(', ', {parts}), {_SHOWN_KEY}))"

    same = " AND ".join(
        f"CAST({old}.{each} AS BINARY) <=> CAST({new}.{each} AS BINARY)" for each in key
    )
    # An expression cannot SIGNAL. In strict mode, a failed cast is an error that quotes its text.
    text = f"CONCAT('key ', {shown(new)}, ' collides with the stored key ', {shown(old)})"
    return f"IF(IF({same}, 1, CAST({text} AS SIGNED)), {old}.{key[0]}, NULL)"


def _explain_collision(context: sql.ExceptionContext) -> None:
    """Replace the message of a failed cast with one that says what happened."""
    cause = context.original_exception
    if cause.args and (found := _REPEATED_HOUR.search(str(cause.args[-1]))):
        reason = (
            "of the server's time zone, so a TIMESTAMP column would store another instant. Set the"
            " session to UTC by adding init_command=SET+time_zone='%2B00:00' to the URL"
        )
        cause.args = (cause.args[0], f"The {found[1]} {reason}")
    found = _COLLISION.search(str(cause.args[-1])) if cause.args else None
    if found:
        reason = (
            "Either the key's collation ignores case, accents or trailing spaces (use"
            " utf8mb4_0900_bin on MySQL, utf8mb4_nopad_bin on MariaDB), or the two rows share a"
            " value that another index allows only once"
        )
        cause.args = (cause.args[0], f"The {found[1]}. {reason}")


# ----------------------------------------------------------------------------
# Statements that end a transaction

_GUARD = "windowed_guard"
_SAVEPOINT = re.compile(r"(?i)\s*(savepoint|release|rollback)\b")
# Strings, quoted names and comments. The server executes the text of /*! … */.
_NOT_SQL = re.compile(
    r"""(?sx) '(?:\\.|[^'\\])*' | "(?:\\.|[^"\\])*" | `[^`]*`
    | /\*M?!\d* | /\*.*?\*/ | (?:--(?=\s)|\#)[^\n]*"""
)
_ENDS = re.compile(
    r"""(?isx) (?:^|;) \s* (?:
        commit | start | xa | begin (?!\s+not\s+atomic) | rollback (?!\s+(?:work\s+)?to\b)
      | (?:create|drop) (?!\s+(?:or\s+replace\s+)?temporary\b|\s+prepare\b)
      | alter | rename | truncate | grant | revoke | lock | flush | reset | install | uninstall
      | analyze | check | optimize | repair | cache | load\s+index | change | stop
      | set \s+ password | set\b [^;]* \bautocommit
    ) \b"""
)


def ends_transaction(text: str) -> bool:
    """Return whether this SQL commits or rolls back, explicitly or not."""
    return bool(_ENDS.search(_NOT_SQL.sub(" ", text)))


def _has_savepoint(driver: Any) -> bool:
    try:
        with driver.cursor() as cursor:
            cursor.execute(f"RELEASE SAVEPOINT {_GUARD}")
    except driver.Error as error:
        # If the connection is gone, COMMIT will fail and the ledger decides.
        return _number(error) != _NO_SAVEPOINT
    return True
