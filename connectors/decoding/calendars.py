"""Tells from Spark's notes in a Parquet or Avro file which of its values are Julian."""

from __future__ import annotations

from collections.abc import Mapping

# In days from 1970: 1582-10-15, and 1900-01-01, before which Java's old zones have other offsets.
GREGORIAN_DAY, _ZONES_DAY = -141_427, -25_567
_UTC = ("UTC", "Etc/UTC", "GMT", "Z")


def find_julian_limits(
    metadata: Mapping[str, str], *, has_int96: bool
) -> tuple[int | None, int | None]:
    """Return the days before which dates and instants differ from Arrow's, or None if none do."""
    notes = {key.removeprefix("org.apache.spark."): text for key, text in metadata.items()}
    version = metadata.get("org.apache.spark.version", "9")
    dates = version.startswith("2.") or "legacyDateTime" in notes
    int96 = version.startswith(("2.", "3.0.")) or "legacyINT96" in notes
    first = GREGORIAN_DAY if notes.get("timeZone") in _UTC else _ZONES_DAY
    instants = int96 if has_int96 else dates
    return GREGORIAN_DAY if dates else None, first if instants else None
