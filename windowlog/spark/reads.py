"""Finds the folders and tables that a frame reads, without computing it.

Nothing is found behind a checkpoint or `toPandas()`. Spark Connect shows only files.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Any
from urllib.parse import unquote

from windowlog.spark.sessions import is_connect
from windowlog.spark.versions import is_classic


def reads_folder(frame: Any, url: str) -> bool:
    """Tell whether the frame is known to read this folder, a part of it, or a folder above it."""
    folder = _normalize_path(url)
    paths = map(_normalize_path, _list_paths(frame))
    return any(path.startswith(folder) or folder.startswith(path) for path in paths)


def reads_table(frame: Any, name: str) -> bool:
    """Tell whether the frame is known to read this table of Spark's catalogs."""
    with suppress(Exception):  # The table may not exist yet.
        table = frame.sparkSession.table(name)
        # Delta's tables have a folder, and Iceberg's have a full name.
        if not set(_list_names(table)).isdisjoint(_list_names(frame)):
            return True
        return not set(_list_paths(table)).isdisjoint(_list_paths(frame))
    return False


def _normalize_path(url: str) -> str:
    return posixpath.normpath(re.sub("^file:/+", "/", url)) + "/"


def _list_paths(frame: Any) -> list[str]:
    paths: list[str] = []
    if is_connect(frame):
        with suppress(Exception):
            paths += map(unquote, frame.inputFiles())
    # Unlike `inputFiles`, the plan also shows the folder of a cached frame.
    for leaf in _find_leaves(frame, "LogicalRelation"):
        with suppress(Exception):  # Only a relation of files has a location.
            paths += leaf.relation().location().rootPaths().mkString("\n").splitlines()
    return paths


def _list_names(frame: Any) -> list[str]:
    return [leaf.name() for leaf in _find_leaves(frame, "DataSourceV2Relation")]


def _find_leaves(frame: Any, node_name: str) -> list[Any]:
    """Plans are internals of Spark, so nothing is found if they change."""
    if is_classic(frame):
        with suppress(Exception):
            plan = frame._jdf.queryExecution().analyzed()
            plans = [plan, *_iterate(plan.subqueriesAll())]
            leaves = [leaf for part in plans for leaf in _iterate(part.collectLeaves())]
            return [leaf for leaf in leaves if leaf.nodeName() == node_name]
    return []


def _iterate(sequence: Any) -> Iterator[Any]:
    return map(sequence.apply, range(sequence.size()))
