"""Reads what the catalog says of an input's tables, and notices cheaply when that changes.

The change log says nothing of a new table, a rewritten column, a new column's default, or a gap in
the publication. All of these show in the catalog.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

import sqlalchemy as sql

from connectors.table.changes.catalog.own_tables import own_tables
from connectors.table.changes.catalog.selection import (
    Choice,
    Relation,
    Selection,
    fits_column,
    fits_table,
)
from connectors.table.changes.slot.server import Server

_RELATIONS = sql.text("""
    SELECT c.oid::bigint, nspname, relname, relkind::text,
        nspname IS NOT DISTINCT FROM current_schema(), coalesce(pg_table_is_visible(c.oid), false),
        ARRAY(SELECT relid::bigint FROM pg_partition_ancestors(c.oid)
          WHERE relispartition AND relid <> c.oid)
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p', 'v', 'm', 'f')
    AND nspname <> 'information_schema' AND nspname !~ '^pg_' ORDER BY nspname, relname
""")
# Column lists and row filters came with PostgreSQL 15, so the view's row is read as JSON. So did
# published schemas, which are found by their dependencies.
_TABLES = sql.text("""
    WITH listed AS MATERIALIZED (SELECT schemaname, tablename, to_jsonb(t) AS details
        FROM pg_publication_tables t WHERE pubname = :publication),
    schemas AS MATERIALIZED (SELECT objid::bigint AS entry, theirs.refobjid AS schema
        FROM pg_depend ours JOIN pg_depend theirs USING (classid, objid) JOIN pg_publication p
          ON (ours.refclassid, ours.refobjid) = ('pg_publication'::regclass, p.oid)
        WHERE pubname = :publication AND theirs.refclassid = 'pg_namespace'::regclass)
    SELECT c.oid::bigint AS oid, c.relfilenode::bigint AS file,
        c.oid::regclass::text AS sql_name, quote_ident(nspname) AS sql_schema,
        c.relpersistence = 'p' AS is_logged, c.relreplident::text AS identity,
        (SELECT json_agg(json_build_array(attname, attnum, a.xmin::text::bigint,
            array_to_string(attmissingval, ''),
            attgenerated::text, typcategory = 'A', has_column_privilege(c.oid, attnum, 'SELECT'),
            atttypid::bigint, atttypmod, attnotnull)
            ORDER BY attnum) FROM pg_attribute a JOIN pg_type t ON t.oid = atttypid
          WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped) AS columns,
        (SELECT json_agg(attname ORDER BY place)
          FROM pg_index, unnest(indkey) WITH ORDINALITY AS k(number, place), pg_attribute
          WHERE indrelid = c.oid AND indimmediate AND indisvalid AND place <= indnkeyatts
          AND CASE c.relreplident WHEN 'i' THEN indisreplident ELSE indisprimary END
          AND (attrelid, attnum) = (c.oid, number)) AS key,
        (SELECT coalesce(k.oid, indexrelid)::bigint FROM pg_index LEFT JOIN pg_constraint k
            ON (conrelid, conindid) = (indrelid, indexrelid) AND contype IN ('p', 'u')
          WHERE indrelid = c.oid
          AND CASE c.relreplident WHEN 'i' THEN indisreplident ELSE indisprimary END) AS key_id,
        (WITH RECURSIVE used (id) AS (
            SELECT atttypid FROM pg_attribute WHERE attrelid = c.oid AND NOT attisdropped
          UNION
            SELECT part FROM used JOIN pg_type t ON t.oid = id, unnest(ARRAY[typelem, typbasetype]
              || ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = typrelid)) AS part)
          SELECT json_object_agg(id, label) FROM (
            SELECT id, label FROM pg_enum, LATERAL (VALUES (oid::text, enumlabel::text),
              (oid || ' version', xmin::text)) AS both_ (id, label) WHERE enumtypid IN (TABLE used)
          UNION ALL
            SELECT t.oid::text, string_agg(attnum::text, ' ' ORDER BY attnum)
            FROM pg_type t JOIN pg_attribute ON attrelid = typrelid
            WHERE t.oid IN (TABLE used) AND attnum > 0 AND NOT attisdropped GROUP BY t.oid) AS found
        ) AS labels,
        c.relnatts AS columns_ever, pg_has_role(relowner, 'USAGE') AS is_owned,
        has_schema_privilege(n.oid, 'USAGE') AS may_enter, row_security_active(c.oid) AS is_secured,
        to_jsonb(p) ->> 'pubgencols' AS published_generated,
        p.oid::text || '/' || p.xmin::text AS publication, p.pubviaroot AS is_via_root,
        ARRAY(SELECT inhrelid::bigint FROM pg_inherits
          WHERE inhparent = c.oid AND c.relkind = 'r' ORDER BY 1) AS heirs,
        p.pubinsert AND p.pubupdate AND p.pubdelete AND p.pubtruncate AS has_all_operations,
        details, coalesce(r.oid::bigint, (SELECT -(entry + xmin::text::bigint)
          FROM schemas, pg_depend WHERE schema = n.oid
          AND (classid, objid, refobjid) = ('pg_class'::regclass, c.oid, n.oid) LIMIT 1)) AS member
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    LEFT JOIN pg_publication p ON p.pubname = :publication
    LEFT JOIN pg_publication_rel r ON (prpubid, prrelid) = (p.oid, c.oid)
    LEFT JOIN listed ON (schemaname, tablename) = (nspname, relname)
    WHERE c.oid = ANY (CAST(:oids AS oid[]))
""")
# A mark has the transactions that attached a partition and its parents, and its oldest entry in the
# publication.
_PARTITIONS = sql.text("""
    WITH RECURSIVE tree (root, id, path, mark) AS (
        SELECT id, id, ARRAY[id], '' FROM unnest(CAST(:oids AS oid[])) AS id
      UNION ALL
        SELECT root, inhrelid, path || inhrelid, mark || i.xmin || '/'
        FROM tree JOIN pg_inherits i ON inhparent = id WHERE NOT inhdetachpending)
    SELECT root::bigint, id::bigint, relkind::text, mark || coalesce(
        (SELECT min(r.oid) FROM pg_publication_rel r JOIN pg_publication p ON p.oid = prpubid
          WHERE pubname = :publication AND prrelid = ANY (path)), 0)
    FROM tree JOIN pg_class c ON c.oid = id WHERE relkind <> 'p' AND id <> root ORDER BY id
""")
_PUBLICATION = sql.text("""
    SELECT p.oid::text || '/' || p.xmin::text,
        coalesce(pg_has_role(pubowner, 'USAGE'),
          has_database_privilege(current_database(), 'CREATE')),
        (SELECT json_object_agg(prrelid, prrelid::regclass::text) FROM pg_publication_rel
          WHERE prpubid = p.oid)
    FROM (SELECT) AS one LEFT JOIN pg_publication p ON pubname = :publication
""")
_COMPOSITES = sql.text("SELECT oid::bigint FROM pg_class WHERE relkind = 'c'")
# Every statement that matters writes or deletes a row of these. Without a commit, none is read.
_VERSION = sql.text("""
    SELECT snapshot, CASE WHEN snapshot <> :snapshot THEN (
        SELECT sum(hashtextextended(xmin::text, 0)) FROM (
            SELECT xmin FROM pg_class WHERE oid >= 16384 AND relpersistence <> 't'
              AND relkind IN ('r', 'p', 'c', 'f')
            UNION ALL SELECT xmin FROM pg_attribute
              WHERE attrelid = ANY (CAST(:oids AS oid[])) AND attnum > 0
            UNION ALL SELECT xmin FROM pg_index WHERE indrelid = ANY (CAST(:oids AS oid[]))
            UNION ALL SELECT xmin FROM pg_namespace WHERE nspname !~ '^pg_'
            UNION ALL SELECT xmin FROM pg_inherits
            UNION ALL SELECT xmin FROM pg_enum
            UNION ALL SELECT xmin FROM pg_publication
            UNION ALL SELECT xmin FROM pg_depend WHERE refclassid = 'pg_publication'::regclass
        ) AS written) END
    FROM CAST(pg_current_snapshot() AS text) AS snapshot
""")

# By the id of its table and its number, the entry of `exclude_columns` that has matched a column.
Excluded = Mapping[str, Mapping[str, str]]


class Attribute(NamedTuple):
    """A column. `version` is that of its catalog row, and `generated` is "s", "v" or empty.

    `constant` is the text of its value in the rows that are older than it.
    """

    name: str
    number: int
    version: int
    constant: str | None
    generated: str
    is_array: bool
    may_read: bool
    type_oid: int
    modifier: int
    is_required: bool


class Member(NamedTuple):
    """A relation whose changes a table needs."""

    oid: int
    sql_name: str
    is_published: bool


@dataclass(frozen=True, slots=True)
class Table:
    """A table as the catalog has it. The fields from `oid` on are those of the query.

    Attributes:
        name: TABLE or SCHEMA.TABLE, without quotes.
        is_named: It was given by its name, and not by a pattern.
        hidden: The excluded columns, which are not among `columns`.
        exclusions: The entries of `exclude_columns` that are about this table.
        details: Its row in pg_publication_tables, if it is published.
        key: Empty if it has none, or if REPLICA IDENTITY FULL stands in for one that is of no use.
        heirs: The ids of the tables that inherit from it.
        partitions: Those that hold its rows, at any depth, or None if it is not partitioned.
        mark: That of a `Partition`.
    """

    frame: str
    name: str
    is_named: bool
    relation: Relation
    columns: Sequence[Attribute]
    hidden: Sequence[Attribute]
    exclusions: Sequence[str]
    oid: int
    file: int
    sql_name: str
    sql_schema: str
    is_logged: bool
    identity: str
    key: Sequence[str]
    key_id: int | None
    labels: Mapping[str, str]
    columns_ever: int
    is_owned: bool
    may_enter: bool
    is_secured: bool
    published_generated: str | None
    publication: str | None
    has_all_operations: bool | None
    details: Mapping[str, Any] | None
    member: int | None
    is_via_root: bool | None
    heirs: Sequence[int]
    partitions: Sequence[Table] | None = None
    mark: str = ""

    @property
    def members(self) -> list[Member]:
        """What the publication must have for this table.

        A partitioned table would bring its later partitions along, even if their updates then fail.
        """
        tables = [self] if self.partitions is None else self.partitions
        return [Member(each.oid, each.sql_name, each.details is not None) for each in tables]

    def with_partitions(self, partitions: Sequence[Table]) -> Table:
        """Return it with just these. To publish it, a role must own them."""
        is_owned = all(each.is_owned or each.details is not None for each in partitions)
        return replace(self, partitions=partitions, is_owned=is_owned)

    def hides(self, column: str) -> bool:
        """Tell whether a column of this name would be excluded."""
        return any(fits_column(column, pattern) for pattern in self.exclusions)


@dataclass(frozen=True, slots=True)
class PublicationInfo:
    """A publication.

    Attributes:
        version: Its id and version, or None if it does not exist.
        may_alter: Whether this role owns it, or else may create it.
        members: The SQL names of the relations that it lists, by their ids.
    """

    name: str
    version: str | None
    may_alter: bool
    members: Mapping[int, str]


@dataclass(frozen=True, slots=True)
class CatalogSnapshot:
    """The catalog at one moment.

    Attributes:
        relations: All tables and views of the database.
        tables: Those that the input asks for.
        missing: The names that have no table, by their frames.
    """

    relations: Sequence[Relation]
    tables: Sequence[Table]
    missing: Mapping[str, str]
    publication: PublicationInfo
    excluded: Excluded


class Catalog:
    """Reads the catalog for one run. `log_id` tells the tables of its own sinks."""

    def __init__(self, server: Server, selection: Selection, log_id: str) -> None:
        self._server, self._selection, self._log_id = server, selection, log_id
        self._asked = {"snapshot": "", "oids": "{}"}
        self._version: object = None

    def has_changed(self) -> bool:
        """Tell whether `read` may now give something else. One cheap query answers that."""
        if self._version is not None:
            snapshot, version = self._server.run("read the catalog", self._version_now)
            self._asked["snapshot"] = snapshot
            if version not in (None, self._version):
                self.forget()
        return self._version is None

    def forget(self) -> None:
        """Count the catalog as changed."""
        self._version = None

    def _version_now(self, connection: sql.Connection) -> Any:
        return connection.execute(_VERSION, self._asked).one()

    def read(self, publication: str, excluded: Excluded) -> CatalogSnapshot:
        """Read the tables and the publication. The `excluded` columns stay so under any name."""

        def work(connection: sql.Connection) -> tuple[CatalogSnapshot, object]:
            # The version must be that of the rows that were read.
            connection.rollback()
            connection.exec_driver_sql("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
            self._server.begin(connection)
            reading = self._read(connection, publication, excluded)
            oids = [*(each.oid for each in reading.tables), *connection.scalars(_COMPOSITES)]
            partitions = (one for each in reading.tables for one in each.partitions or ())
            oids += [each.oid for each in partitions if each.identity == "i"]
            self._asked = {"snapshot": "", "oids": oid_array(oids)}
            return reading, self._version_now(connection)[1]

        self.forget()
        reading, self._version = self._server.run("read the catalog", work)
        return reading

    def _read(
        self, connection: sql.Connection, publication: str, excluded: Excluded
    ) -> CatalogSnapshot:
        relations = [Relation(*row) for row in connection.execute(_RELATIONS)]
        choices = list(self._selection.choices(relations))
        if self._selection.patterns:
            own = own_tables(connection, relations, self._log_id)
            choices = [
                c for c in choices if c.is_named or (c.relation and c.relation.oid not in own)
            ]
        # What is known of a table that is not read now counts again when it comes back.
        present, patterns = {str(each.oid) for each in relations}, self._selection.exclude_columns
        kept = {
            oid: {number: pattern for number, pattern in columns.items() if pattern in patterns}
            for oid, columns in excluded.items()
            if oid in present
        }
        tables = self._tables(connection, choices, publication, kept)
        tables = self._with_partitions(connection, tables, publication)
        version, may_alter, members = connection.execute(
            _PUBLICATION, {"publication": publication}
        ).one()
        listed = {int(oid): name for oid, name in (members or {}).items()}
        return CatalogSnapshot(
            relations,
            tables,
            {each.frame: each.name for each in choices if each.relation is None},
            PublicationInfo(publication, version, may_alter, listed),
            {oid: columns for oid, columns in kept.items() if columns},
        )

    def again(
        self, connection: sql.Connection, table: Table, publication: str, excluded: Excluded
    ) -> Table | None:
        """Return a table as this transaction sees it, or None if it is gone."""
        choice = Choice(table.frame, table.name, table.is_named, table.relation)
        found = self._tables(connection, [choice], publication, dict(excluded))
        only = {each.oid for each in table.members}
        return next(iter(self._with_partitions(connection, found, publication, only)), None)

    def _with_partitions(
        self,
        connection: sql.Connection,
        tables: list[Table],
        publication: str,
        only: set[int] | None = None,
    ) -> list[Table]:
        """Give the partitioned tables their partitions, or `only` some."""
        roots = {each.oid: each for each in tables if each.relation.kind == "p"}
        if not roots:
            return tables
        values = {"oids": oid_array(list(roots)), "publication": publication}
        leaves = [
            e for e in connection.execute(_PARTITIONS, values) if only is None or e[1] in only
        ]
        values["oids"] = oid_array([each[1] for each in leaves])
        rows = {row["oid"]: row for row in connection.execute(_TABLES, values).mappings()}
        found: dict[int, list[Table]] = {oid: [] for oid in roots}
        for root, oid, kind, mark in (each for each in leaves if each[1] in rows):
            row = {**rows[oid], "key": rows[oid]["key"] or [], "labels": {}, "mark": mark}
            row["columns"] = [Attribute(*each) for each in row["columns"] or ()]
            relation = roots[root].relation._replace(oid=oid, kind=kind)
            found[root].append(replace(roots[root], relation=relation, hidden=[], **row))
        return [e.with_partitions(found[e.oid]) if e.oid in roots else e for e in tables]

    def _tables(
        self,
        connection: sql.Connection,
        choices: Sequence[Choice],
        publication: str,
        excluded: dict[str, Any],
    ) -> list[Table]:
        """Return the tables that exist, and add their excluded columns to `excluded`."""
        oids = oid_array([each.relation.oid for each in choices if each.relation])
        found = connection.execute(_TABLES, {"oids": oids, "publication": publication})
        rows = {row["oid"]: row for row in found.mappings()}
        return [
            self._table(each, each.relation, dict(rows[each.relation.oid]), excluded)
            for each in choices
            if each.relation and each.relation.oid in rows
        ]

    def _table(
        self, choice: Choice, relation: Relation, row: dict[str, Any], excluded: dict[str, Any]
    ) -> Table:
        columns = [Attribute(*each) for each in row.pop("columns") or ()]
        earlier, now = excluded.get(str(relation.oid), {}), {}
        for each in columns:
            number = str(each.number)
            if pattern := self._selection.excluding(relation, each.name) or earlier.get(number):
                now[number] = pattern
        excluded[str(relation.oid)] = earlier | now
        key = [each for each in columns if each.name in (row["key"] or ())]
        if row["identity"] == "f" and any(each.generated or each.is_array for each in key):
            row["key"] = None
        patterns = self._selection.exclude_columns
        return Table(
            choice.frame,
            choice.name,
            choice.is_named,
            relation,
            [each for each in columns if str(each.number) not in now],
            [each for each in columns if str(each.number) in now],
            [one for one in patterns if fits_table(relation, one) or one in earlier.values()],
            **row | {"key": row["key"] or [], "labels": row["labels"] or {}},
        )


def oid_array(oids: Iterable[int]) -> str:
    """Return ids as the text of an array. The drivers take much longer to send a list."""
    return f"{{{','.join(map(str, sorted(oids)))}}}"
