"""The columns that frames of changes and histories have in addition to those of their source."""

from __future__ import annotations

import pyarrow

OPERATION = "_op"
POSITION = "_position"
COMMITTED_AT = "_committed_at"
UNCHANGED = "_unchanged"
KEY = "_key"
# The column by which the net rows delete their keys.
DELETED = "_deleted"
RESERVED = (OPERATION, POSITION, COMMITTED_AT, UNCHANGED, KEY, DELETED)
# The key that the changes of a table without one have.
ROW_DIGEST = "_row_digest"
ROW_NUMBER = "_row_number"
ROW_KEY = (ROW_DIGEST, ROW_NUMBER)

VALID_FROM = "valid_from"
VALID_TO = "valid_to"
# When a row last had the version's values. They are valid again from there after a late row.
CONFIRMED_AT = "_confirmed_at"
TIMES = (VALID_FROM, VALID_TO, CONFIRMED_AT)
DIGEST = "_digest"


def key_of(schema: pyarrow.Schema) -> tuple[str, ...]:
    """Return the names of the source's key, or none if the frame does not say."""
    is_known = KEY in schema.names and pyarrow.types.is_struct(schema.field(KEY).type)
    return tuple(field.name for field in schema.field(KEY).type) if is_known else ()


def with_current_key(rows: pyarrow.Table) -> pyarrow.Table:
    """Give the key of changes the types and values that its columns have now."""
    names = key_of(rows.schema)
    if not names or not {OPERATION, *names} <= set(rows.column_names):
        return rows
    keys = pyarrow.StructArray.from_arrays([rows[name].combine_chunks() for name in names], names)
    return rows.set_column(rows.column_names.index(KEY), rows.field(KEY).with_type(keys.type), keys)
