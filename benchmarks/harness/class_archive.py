"""Prepares the archive of Spark's classes, which a user has from the second run on."""

from __future__ import annotations

from windowed.spark.class_archive import find_archive


def write_archive() -> bool:
    """Write the archive if it is missing, and return whether there is one.

    Otherwise the kit's first session would write it in the background, during the measurements.
    """
    archive = find_archive()
    if archive and not archive.java_options():
        archive.write(wait=True)
    return bool(archive and archive.java_options())
