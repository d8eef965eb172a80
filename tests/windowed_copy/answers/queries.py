"""The queries that a source and its copy must answer alike, in SQL that every database takes."""

from decimal import Decimal


def literal(value):
    if value is None:
        return "NULL"
    return f"'{value}'" if isinstance(value, str) else str(value)


def queries_of(column):
    name = column.name
    sought = literal(column.sought)
    partner = column.partner or name
    queries = {
        "filter": f"SELECT id FROM items WHERE {name} = {sought} ORDER BY id",
        "join": f"SELECT a.id, b.id FROM items a JOIN items b ON a.{name} = b.{partner}"
        " ORDER BY 1, 2",
        "order": f"SELECT id FROM items WHERE {name} IS NOT NULL ORDER BY {name}, id",
    }
    if isinstance(column.sought, bool):
        return queries
    queries["range"] = f"SELECT id FROM items WHERE {name} > {sought} ORDER BY id"
    queries["maximum"] = (
        f"SELECT id FROM items WHERE {name} = (SELECT max({name}) FROM items) ORDER BY id"
    )
    if not isinstance(column.sought, str):
        queries["sum"] = f"SELECT sum({name}) FROM items"
    return queries


def answer(run, query):
    """Return the rows. SQLite adds floats, so only their 15 reliable digits count."""
    return [tuple(map(_comparable, row)) for row in run(query)]


def _comparable(value):
    return Decimal(f"{value:.15g}") if isinstance(value, float) else value


def find_differences(column, run_in_source, run_in_copy):
    """Return, by kind of query, the two answers where they differ."""
    differences = {}
    for kind, query in queries_of(column).items():
        expected = answer(run_in_source, query)
        try:
            found = answer(run_in_copy, query)
        except Exception as error:  # noqa: BLE001 (each database raises its own)
            found = str(error)
        if found != expected:
            differences[kind] = expected, found
    return differences
