"""Edits the JSON of a Delta table's schema, because Arrow turns a field's metadata into text."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from typing import Any

import pyarrow
from deltalake import Schema

from lake_sink.rows.evolving import NOTE_KEY

_Path = tuple[str, ...]


def next_schema(stored: Schema, columns: pyarrow.Schema) -> Schema:
    """Return the schema for these columns. Numbers and objects in their metadata stay such."""
    before = dict(_metadata(json.loads(stored.to_json())))
    root = json.loads(Schema.from_arrow(columns).to_json())
    for path, metadata in _metadata(root):
        for key, value in before.get(path, {}).items():
            if key in metadata and not isinstance(value, str):
                metadata[key] = value
    return Schema.from_json(json.dumps(root))


def without_notes(stored: Schema, paths: Sequence[_Path]) -> str:
    """Return the text of a schema in which the fields of `typed_paths` are no longer untyped."""
    root = json.loads(stored.to_json())
    for path, metadata in _metadata(root):
        if path in paths:
            del metadata[NOTE_KEY.decode()]
    return json.dumps(root, separators=(",", ":"))


def _metadata(kind: Any, path: _Path = ()) -> Iterator[tuple[_Path, dict[str, Any]]]:
    """Yield the metadata of each field inside a type."""
    if isinstance(kind, dict):
        for field in kind.get("fields", ()):
            yield (*path, field["name"]), field["metadata"]
            yield from _metadata(field["type"], (*path, field["name"]))
        for part in ("element", "key", "value"):
            yield from _metadata(kind.get(f"{part}Type"), (*path, part))
