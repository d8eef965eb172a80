"""Finds the folders and tables that a frame reads, without computing it.

Nothing is found behind a checkpoint or `toPandas()`. Spark Connect shows only files.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import unquote

from windowlog.spark.sessions import is_connect
from windowlog.spark.versions import is_classic

# A formatted plan has such a line for each scan of files.
_FIRST_PATH = re.compile(r"^Location: \w+ \[(.+?)(?:, \.\.\. \d+ entries)?\]$", re.MULTILINE)


@dataclass
class Reads:
    """What a frame's plan shows of its sources.

    Attributes:
        urls: The files and folders.
        tables: The full names of tables in Spark's catalogs.
        jdbc: The URL of each JDBC read, with its table or query.
        shows_all_files: No rows can have come from other files, as those of an RDD may.
    """

    urls: list[str] = field(default_factory=list)
    tables: set[str] = field(default_factory=set)
    jdbc: list[tuple[str, str]] = field(default_factory=list, repr=False)
    shows_all_files: bool = False


def find_reads(frame: Any) -> Reads:
    """Walk the frame's plan. Plans are internals of Spark, so less is found if they change."""
    reads = Reads()
    with suppress(Exception):
        if is_connect(frame):
            reads.urls += map(unquote, frame.inputFiles())
            # Only the plan's text shows what a cached frame has read.
            reads.urls += _FIRST_PATH.findall(frame._explain_string(mode="formatted"))
        elif is_classic(frame):
            # Unlike `inputFiles`, the plan also shows the folder of a cached frame.
            plan = frame._jdf.queryExecution().analyzed()
            subqueries = list(_iterate(plan.subqueriesAll()))
            are_known = [
                _note_leaf(reads, leaf)
                for part in (plan, *subqueries)
                for leaf in _iterate(part.collectLeaves())
            ]
            reads.shows_all_files = all(are_known) and not subqueries
    return reads


def list_read_paths(frame: Any) -> list[str] | None:
    """Return the paths that a frame reads, without scheme and host, or None if it hides any."""
    reads = find_reads(frame)
    if not reads.shows_all_files:
        return None
    return [re.sub(r"^[\w+.-]+:(//[^/]*)?", "", url) for url in reads.urls]


def reads_folder(frame: Any, url: str) -> bool:
    """Tell whether the frame is known to read this folder, a part of it, or a folder above it."""
    folder = _normalize_path(url)
    paths = map(_normalize_path, find_reads(frame).urls)
    return any(path.startswith(folder) or folder.startswith(path) for path in paths)


def reads_table(frame: Any, name: str) -> bool:
    """Tell whether the frame is known to read this table of Spark's catalogs."""
    reads = find_reads(frame)
    with suppress(Exception):  # The table may not exist yet.
        table = find_reads(frame.sparkSession.table(name))
        # Delta's tables have a folder, and Iceberg's have a full name.
        return bool(table.tables & reads.tables or set(table.urls) & set(reads.urls))
    return False


def _normalize_path(url: str) -> str:
    return posixpath.normpath(re.sub("^file:/+", "/", url)) + "/"


def _note_leaf(reads: Reads, leaf: Any) -> bool:
    """Add what a leaf reads. Return False if it may hide files."""
    kind = leaf.nodeName()
    if kind == "LogicalRelation":
        java_class = leaf.relation().getClass()
        # Delta reads through a subclass of HadoopFsRelation that has no name.
        kind = java_class.getSimpleName() or java_class.getSuperclass().getSimpleName()
    if kind == "HadoopFsRelation":
        reads.urls += leaf.relation().location().rootPaths().mkString("\n").splitlines()
    elif kind == "JDBCRelation":
        options = leaf.relation().jdbcOptions()
        reads.jdbc.append((options.url(), options.tableOrQuery()))
    elif kind == "DataSourceV2Relation":
        reads.tables.add(leaf.name())
    return kind in ("CTERelationRef", "HadoopFsRelation", "JDBCRelation", "OneRowRelation", "Range")


def _iterate(sequence: Any) -> Iterator[Any]:
    return map(sequence.apply, range(sequence.size()))
