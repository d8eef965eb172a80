"""Finds the field that a key of a JSON object fills. This also runs in Spark's tasks."""

from __future__ import annotations

from collections.abc import Collection

from .inference import fields_by_key, name_key

# Keys can be data, and then have no end.
_KEYS_REMEMBERED = 10_000


class FieldNames:
    """The fields of one struct. A key may have another case, and spaces for underscores."""

    def __init__(self, names: Collection[str]) -> None:
        self._by_name_key = {name_key(name): name for name in names}
        self._exact = fields_by_key(names)
        self._remembered: dict[str, str | None] = dict(self._exact)

    def is_exact(self, key: str) -> bool:
        """Tell whether the key is spelled as its field is, so that it goes before other keys."""
        return key in self._exact

    def field_of(self, key: str) -> str | None:
        """Return the name of the key's field, or None if it has none."""
        if key in self._remembered:
            return self._remembered[key]
        name = self._by_name_key.get(name_key(key))
        if len(self._remembered) < _KEYS_REMEMBERED:
            self._remembered[key] = name
        return name
