"""Publishes the tables, and compares their definitions with those of the position.

The change log says nothing of a rewritten column, a new column's default, or a gap in the
publication. All of these show in the catalog.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

import pyarrow
import pyarrow.types as arrow
import sqlalchemy as sql

from connectors.table.changes.copier import Copier
from connectors.table.changes.position import Copying, Definition, Followed, Position
from connectors.table.changes.server import Server
from connectors.table.errors import ColumnLeftOut, CopiedAgain
from windowlog.errors import warn
from windowlog.rows.changes import RESERVED
from windowlog.rows.declared import has_declarations

# Column lists and row filters came with PostgreSQL 15, so the view's row is read as JSON.
_TABLES = sql.text("""
    WITH listed AS MATERIALIZED (SELECT schemaname, tablename, to_jsonb(t) AS details
        FROM pg_publication_tables t WHERE pubname = :publication)
    SELECT given, c.oid::bigint AS oid, c.relfilenode::bigint AS file,
        c.oid::regclass::text AS sql_name, c.relkind::text AS kind,
        c.relpersistence = 'p' AS is_logged, c.relreplident::text AS identity,
        EXISTS (SELECT FROM pg_inherits WHERE inhparent = c.oid) AS has_children,
        (SELECT json_agg(json_build_array(attname, attnum, xmin::text::bigint, atthasmissing,
            attgenerated::text) ORDER BY attnum) FROM pg_attribute
          WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped) AS columns,
        (SELECT json_agg(attname ORDER BY place)
          FROM pg_index, unnest(indkey) WITH ORDINALITY AS k(number, place), pg_attribute
          WHERE indrelid = c.oid AND indimmediate AND indisvalid AND place <= indnkeyatts
          AND CASE c.relreplident WHEN 'i' THEN indisreplident ELSE indisprimary END
          AND (attrelid, attnum) = (c.oid, number)) AS key,
        (WITH RECURSIVE used (id) AS (
            SELECT atttypid FROM pg_attribute WHERE attrelid = c.oid AND NOT attisdropped
          UNION
            SELECT part FROM used JOIN pg_type t ON t.oid = id, unnest(ARRAY[typelem, typbasetype]
              || ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = typrelid)) AS part)
          SELECT json_object_agg(oid, enumlabel) FROM pg_enum WHERE enumtypid IN (TABLE used)
        ) AS labels,
        c.relnatts AS columns_ever, to_jsonb(p) ->> 'pubgencols' AS published_generated,
        p.oid::text || '/' || p.xmin::text AS publication,
        p.pubinsert AND p.pubupdate AND p.pubdelete AND p.pubtruncate AS has_all_operations,
        (SELECT details FROM listed WHERE (schemaname, tablename) = (nspname, relname)) AS details,
        (SELECT oid::bigint FROM pg_publication_rel
          WHERE (prpubid, prrelid) = (p.oid, c.oid)) AS member
    FROM unnest(CAST(:names AS text[])) AS given
    LEFT JOIN pg_class c
      ON c.oid = to_regclass('"' || replace(replace(given, '"', '""'), '.', '"."') || '"')
    LEFT JOIN pg_namespace n ON n.oid = c.relnamespace
    LEFT JOIN pg_publication p ON p.pubname = :publication
""")
_MAY_PUBLISH = sql.text("""
    SELECT bool_and(pg_has_role(relowner, 'USAGE')) AND coalesce(
        (SELECT pg_has_role(pubowner, 'USAGE') FROM pg_publication WHERE pubname = :publication),
        has_database_privilege(current_database(), 'CREATE'))
    FROM pg_class WHERE oid::regclass::text = ANY (CAST(:names AS text[]))
""")
# From this version on, a replica identity may have only generated columns that are published.
_GENERATED_FROM = 18


class Catalog:
    """Follows the definitions of an input's tables through one run."""

    def __init__(self, server: Server, copiers: Mapping[str, Copier]) -> None:
        self._server, self._copiers = server, copiers
        self._warned: set[str] = set()

    def followed(self, position: Position, *, publishes: bool, owns: bool) -> dict[str, Followed]:
        """Return the tables as they are now, or raise ChangesRefused or ChangesLost.

        `publishes` allows creating the publication, and `owns` also adding tables to it.
        """
        self._server.declares = all(has_declarations(t.schema) for t in position.tables.values())
        found = self._look_up(position.publication)
        known = {n: old for n, old in position.tables.items() if n in found and old.definition}
        for name, old in known.items():
            self._check_publication(old, found[name], position.publication)
        missing = [row.sql_name for row in found.values() if row.details is None]
        if missing and publishes:
            exists = any(row.publication for row in found.values())
            statement = self._publishing(position.publication, missing, exists=exists, owns=owns)
            self._server.execute("publish the tables", statement)
            found = self._look_up(position.publication)
        # A table that is taken out misses changes, so it is copied again if it comes back.
        tables = {name: old.forgotten() for name, old in position.tables.items()}
        return tables | {n: self._followed(row, position.tables.get(n)) for n, row in found.items()}

    def _look_up(self, publication: str) -> dict[str, Any]:
        values = {"names": list(self._copiers), "publication": publication}
        rows = self._server.ask("read the catalog", lambda c: c.execute(_TABLES, values).all())
        for row in rows:
            finding = _unsuitable(row) or _filtered(row, publication)
            if finding := finding or self._blocks_writes(row):
                raise self._server.refused(f"table {row.given} {finding[0]}", finding[1])
            for name in [column[0] for column in row.columns if column[4]]:
                self._warn(
                    f"column {name} of table {row.given} is generated, and the change log does not"
                    " have such columns. It is left out. Compute it in the transform or the sink."
                )
        return {row.given: row for row in rows}

    def _blocks_writes(self, row: Any) -> tuple[str, str] | None:
        published = ("", row.published_generated or "s")
        is_unpublished = any(kind not in published for *_, kind in row.columns)
        if self._server.version < _GENERATED_FROM or row.identity != "f" or not is_unpublished:
            return None
        reason = (
            "has REPLICA IDENTITY FULL and a generated column that would not be published, with"
            " which a publication makes its updates fail"
        )
        return reason, f"Run: ALTER TABLE {row.sql_name} REPLICA IDENTITY DEFAULT"

    def _publishing(
        self, publication: str, names: Sequence[str], *, exists: bool, owns: bool
    ) -> str:
        verb, clause = ("ALTER", "ADD") if exists else ("CREATE", "FOR")
        statement = f"{verb} PUBLICATION {publication} {clause} TABLE {', '.join(names)}"
        if not exists and self._server.version >= _GENERATED_FROM:
            statement += " WITH (publish_generated_columns = stored)"
        if exists and not owns:
            reason = f"publication {publication} lacks {', '.join(names)}"
            raise self._server.refused(reason, f"Have its owner run: {statement}")
        return statement

    def check_publishing(self, publication: str, *, owns: bool) -> None:
        """Raise ChangesRefused if a run would have to publish tables, and may not."""
        rows = self._look_up(publication).values()
        if not (missing := [row.sql_name for row in rows if row.details is None]):
            return
        exists = any(row.publication for row in rows)
        values = {"names": missing, "publication": publication}
        # The default name depends on the id of the log, which may not exist yet.
        name = "NAME" if owns and not exists else publication
        statement = self._publishing(name, missing, exists=exists, owns=owns)
        if not self._server.run("read the rights", lambda c: c.scalar(_MAY_PUBLISH, values)):
            first = "Have" if name == publication else "Pass publication='NAME', and have"
            reason = f"this user may not publish {', '.join(missing)}"
            raise self._server.refused(reason, f"{first} an administrator run: {statement}")

    def _check_publication(self, old: Followed, row: Any, publication: str) -> None:
        was, now = old.definition, _definition(row)
        assert was is not None
        if was.publication != now.publication:
            raise self._server.lost(f"publication {publication} has been dropped or altered")
        if was.oid != now.oid:
            raise self._server.lost(f"another table has taken the name {row.given}", row.given)
        if was.member != now.member:
            reason = f"table {row.given} was taken out of publication {publication}"
            raise self._server.lost(reason, row.given)

    def _followed(self, row: Any, old: Followed | None) -> Followed:
        now, name = _definition(row), row.given
        if old is not None and old.definition == now:
            return old
        with self._server.needing(lambda: f"GRANT SELECT ON {row.sql_name} TO {self._server.role}"):
            schema = self._copiers[name].schema_now(list(now.columns))
        if nested := [column for column in now.key if arrow.is_nested(schema.field(column).type)]:
            reason = f"table {name} has the array {nested[0]} in its key"
            raise self._server.refused(reason, "Give it another primary key.")
        if old is None or not old.takes_changes:
            is_first = old is None or (old.copying is not None and old.copying.kind == "first")
            return Followed(schema, now, Copying("first" if is_first else "again"))
        assert old.definition is not None
        new = replace(old, schema=schema, definition=now)
        if change := _rewritten(old.definition, now, old.schema, schema):
            raise self._server.lost(f"{change} of table {name}, which sends no changes", name)
        for column in old.definition.columns.keys() - now.columns.keys():
            self._warn(f"column {column} of table {name} was dropped. A sink keeps its old values.")
        if altered := _altered(old.definition, now):
            text = (
                f"Input {self._server.input}: table {name} was rewritten, and its column"
                f" {altered[0]} may have other values now. Its rows are copied once more."
            )
            warn(CopiedAgain(text))
        needs_copy = altered or _has_filled_column(row, old.definition, now)
        return replace(new, copying=Copying("refresh")) if needs_copy else new

    def _warn(self, text: str) -> None:
        if text not in self._warned:
            warn(ColumnLeftOut(f"Input {self._server.input}: {text}"))
            self._warned.add(text)


def _definition(row: Any) -> Definition:
    columns = {
        name: [number, version]
        for name, number, version, _, is_generated in row.columns
        if not is_generated
    }
    member = None if row.details is None else row.member or 0
    generated = [name for name, *_ in row.columns if name not in columns]
    labels = row.labels or {}
    return Definition(
        row.oid, row.file, columns, generated, row.key, row.publication, member, labels
    )


def _unsuitable(row: Any) -> tuple[str, str] | None:
    """Return what keeps this table from being followed, and the remedy."""
    if row.oid is None:
        return "does not exist", "Pass TABLE or SCHEMA.TABLE, in the letter case of the catalog."
    if row.kind == "p" or row.has_children:
        reason = "has partitions, and attaching, dropping or truncating one sends no changes"
        return reason, "Pass the partitions as tables, or use TableInput."
    if row.kind != "r":
        return "is a view or a foreign table", "Pass the tables behind it, or use TableInput."
    if not row.is_logged:
        return "is not logged", f"Run: ALTER TABLE {row.sql_name} SET LOGGED"
    if row.identity == "n":
        reason = "has no replica identity, so publishing it would make its updates fail"
        return reason, f"Run: ALTER TABLE {row.sql_name} REPLICA IDENTITY DEFAULT"
    if row.key is None or any(each[4] for each in row.columns if each[0] in row.key):
        return "has no primary key, or one that is deferrable or generated", (
            f"Add one, or name a unique index with: ALTER TABLE {row.sql_name} REPLICA IDENTITY"
            " USING INDEX name"
        )
    taken = [name for name, *_ in row.columns if name.lower() in RESERVED]
    return (f"has a column {taken[0]}, as each change has", "Rename it.") if taken else None


def _filtered(row: Any, publication: str) -> tuple[str, str] | None:
    if row.details is None:
        return None
    columns = _definition(row).columns.keys()
    has_all_columns = columns <= set(row.details.get("attnames", columns))
    if row.has_all_operations and has_all_columns and not row.details.get("rowfilter"):
        return None
    remedy = "Pass a publication without publish=, WHERE or a list of columns."
    return f"has only some of its changes in publication {publication}", remedy


def _rewritten(
    was: Definition, now: Definition, old: pyarrow.Schema, new: pyarrow.Schema
) -> str | None:
    """Say what has changed the rows so much that the sink must start again."""
    for oid, label in was.labels.items():
        if now.labels.get(oid, label) != label:
            return f"ALTER TYPE has renamed the value {label!r} in a column"
    names = {number: name for name, (number, _) in now.columns.items()}
    for name, (number, _) in was.columns.items():
        if names.get(number, name) != name:
            return f"ALTER TABLE has renamed column {name}"
        if name not in now.columns:
            continue
        before, after = old.field(name).type, new.field(name).type
        is_widened = all(map(arrow.is_decimal, (before, after))) and before.scale == after.scale
        is_altered = name in was.key and name in _altered(was, now)
        if number not in names or is_altered or (before != after and not is_widened):
            return f"ALTER TABLE has rewritten column {name}"
    return "ALTER TABLE has changed the key" if list(was.key) != list(now.key) else None


def _altered(was: Definition, now: Definition) -> list[str]:
    """Return the columns that a rewrite may have changed. A harmless ALTER looks the same."""
    changed = (name for name, old in was.columns.items() if now.columns.get(name, old) != old)
    return list(changed) if now.file != was.file else []


def _has_filled_column(row: Any, was: Definition, now: Definition) -> bool:
    """Tell whether a new column may differ from the sink's in rows that have had no change."""
    # The sink may still have a dropped column of the same name.
    has_dropped = row.columns_ever > len(row.columns)
    return any(
        has_default or has_dropped or name in was.generated or now.file != was.file
        for name, _, _, has_default, _ in row.columns
        if name in now.columns and name not in was.columns
    )
