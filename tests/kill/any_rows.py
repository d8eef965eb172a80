"""Writes rows into whatever tables a PostgreSQL database has, and compares them with a mirror's."""

import itertools
import json
import uuid
from collections import Counter, defaultdict
from contextlib import suppress
from datetime import UTC, datetime, timedelta

import duckdb
import psycopg

from tests import servers
from tests.kill.source import Violation

_COLUMNS = """
    SELECT relname, attname, typname, atttypmod - 4, attnotnull, atthasdef OR attidentity <> '',
        (SELECT format('SELECT %I FROM %s ORDER BY 1', theirs.attname, confrelid::regclass)
          FROM pg_constraint JOIN pg_attribute theirs
            ON (theirs.attrelid, theirs.attnum) = (confrelid, confkey[1])
          WHERE conrelid = c.oid AND conkey = ARRAY[a.attnum] LIMIT 1)
    FROM pg_class c JOIN pg_attribute a ON attrelid = c.oid JOIN pg_type t ON t.oid = atttypid
    WHERE relnamespace = 'public'::regnamespace AND relkind = 'r'
      AND attnum > 0 AND NOT attisdropped AND attgenerated = ''
    ORDER BY c.oid, attnum
"""
# Even compressed, so many random bytes are stored outside their row.
_LARGE = 3000
# Wagtail's migrations look these up. A row of a tree is a child of its root.
_CHOICES = {
    "permission_type": ["add", "lock"],
    "object_id": ["1", "2"],
    "depth": ["2"],
    "path": ["0001{:04}"],
}


def tables_of(connection):
    """Return each table's columns: name, type, length, NOT NULL, has a default, its parents."""
    rows = connection.execute(_COLUMNS).fetchall()
    return {name: [r[1:] for r in own] for name, own in itertools.groupby(rows, lambda r: r[0])}


class Writer:
    """Stands in for an application's users. It passes over what a constraint refuses.

    Attributes:
        spared: The tables that it leaves alone.
        counts: How many rows it has written, by the first word of the statement.
    """

    def __init__(self, rng, *, spared=()):
        self._rng, self.spared, self._connection = rng, set(spared), None
        self._numbers, self._known = itertools.count(1000), {}
        self._own = defaultdict(list)
        self.counts = Counter()

    def write(self, connection, others):
        """Change the tables that are new or altered, and so many others."""
        self._connection = connection
        connection.prepare_threshold = None  # A migration outdates a prepared statement.
        tables = {n: c for n, c in tables_of(connection).items() if n not in self.spared}
        chosen = self._rng.sample(sorted(tables), min(others, len(tables)))
        for name, columns in tables.items():
            if name in chosen or columns != self._known.get(name):
                for _ in range(3 if name in self._known else 8):
                    self._insert(name, columns)
                self._change(name, columns)
        self._known = tables

    def _insert(self, table, columns):
        given = [column for column in columns if not column[4]]
        names, marks = ", ".join(f'"{each[0]}"' for each in given), ", ".join(["%s"] * len(given))
        values = f"({names}) VALUES ({marks})" if given else "DEFAULT VALUES"
        insert = f'INSERT INTO "{table}" {values} RETURNING "{columns[0][0]}"::text'
        self._own[table] += self._try(insert, list(map(self._value, given)))

    def _change(self, table, columns):
        """Only its own rows, since migrations look for those that they have inserted."""
        rng, own = self._rng, self._own[table] or [[None]]
        where = f'WHERE "{columns[0][0]}"::text = %s RETURNING 1'
        if plain := [column for column in columns[1:] if not column[4]]:
            column = rng.choice(plain)
            update = f'UPDATE "{table}" SET "{column[0]}" = %s {where}'
            self._try(update, [self._value(column), *rng.choice(own)])
        self._try(f'DELETE FROM "{table}" {where}', rng.choice(own))

    def _try(self, statement, values):
        rows = []
        with suppress(psycopg.IntegrityError):
            rows = self._connection.execute(statement, values).fetchall()
        self.counts[statement.split()[0]] += len(rows)
        return rows

    def _value(self, column):
        name, kind, length, is_required, _, parents = column
        rng, number = self._rng, next(self._numbers)
        if name in _CHOICES:
            return rng.choice(_CHOICES[name]).format(number % 10_000)
        if parents:
            return rng.choice(self._connection.execute(parents).fetchall() or [[None]])[0]
        # A migration may have filled a column that the next one makes NOT NULL.
        if not (is_required or name.endswith(("id", "_str"))) and rng.random() < 0.2:
            return None
        # A migration may turn text into JSON, and Wagtail's look for a title and a content type.
        note = rng.randbytes(_LARGE).hex() if rng.random() < 0.2 else "it's \\ größer"
        fields = {"n": number, "note": note, "title": f"Page {number}", "content_type": 1}
        document = json.dumps(fields, ensure_ascii=False)
        moment = datetime(2020, 1, 1, tzinfo=UTC) + timedelta(seconds=rng.uniform(0, 1e8))
        return {
            "bool": rng.random() < 0.5,
            "date": moment.date(),
            "float8": rng.random(),
            "int2": number % 2**15,
            "int4": number,
            "int8": number,
            "jsonb": document,
            "text": document,
            "timestamptz": moment,
            "tsvector": f"word{number} other",
            "uuid": uuid.UUID(int=rng.getrandbits(128)),
            "varchar": str(number)[-length:] if length > 0 else str(number),
        }[kind]


def connect(url):
    """Open PostgreSQL or DuckDB, for a `with` block."""
    path = url.partition("duckdb:///")[2]
    return duckdb.connect(path) if path else servers.connect(url)


def check_equal(source, target, condition="true"):
    """Raise Violation unless the mirror has each table's rows. Return their number by table."""
    counts = {}
    with connect(source) as ours, connect(target) as theirs:
        for side in ours, theirs:
            side.execute("SET TimeZone = 'UTC'")
        for table, columns in tables_of(ours).items():
            texts = ", ".join(_as_text(name, kind) for name, kind, *_ in columns)
            select = f'SELECT {texts} FROM "{table}"'
            expected = Counter(ours.execute(select).fetchall())
            found = Counter(theirs.execute(f"{select} WHERE {condition}").fetchall())
            if expected != found:
                lost, surplus = list(expected - found)[:3], list(found - expected)[:3]
                raise Violation(f"{select} lacks {lost!r:.2000}, and has {surplus!r:.2000}.")
            counts[table] = expected.total()
    return counts


def _as_text(name, kind):
    """Both databases print these types alike, apart from a float without a fraction."""
    return f'"{name}"' if kind == "float8" else f'"{name}"::text'
