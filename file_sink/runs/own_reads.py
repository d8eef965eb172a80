"""Keeps a job that reads its own folder from building on outdated rows."""

from __future__ import annotations

import logging
import re
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from file_sink.filesystems.local import LocalTree
from file_sink.filesystems.tree import Tree
from windowed_base.spark.reads import list_read_paths

logger = logging.getLogger(__name__)


@dataclass(slots=True)
class OwnReads:
    """Belongs to the sink, because one call of `write_once` opens it several times.

    `path` is spelled as Spark reads it. `outdated` has the partitions, or "" for the whole
    folder, in which the call found an overwrite unfinished. Its frame was made before that.
    `missed_write` tells whether a call of `once` has published files that its frame may lack.
    """

    path: str
    outdated: set[str] = field(default_factory=set)
    missed_write: bool = False

    def may_be_read_by(self, frame: Any) -> bool:
        """Return False only if the frame's plan shows that all of its rows come from elsewhere."""
        paths = list_read_paths(frame)
        if paths is None:
            return True
        own = Path(re.sub(r"^\w+://[^/]*/?", "/", self.path)).resolve()
        others = (Path(path or "/").resolve() for path in paths)
        return any(own.is_relative_to(other) or other.is_relative_to(own) for other in others)

    def refresh(self, spark: Any) -> None:
        """Renew the cached frames of the folder, as Spark's writer does.

        Otherwise, even a new `spark.read` of that path gets the cached rows.
        """
        if spark is None:
            return
        try:
            spark.catalog.refreshByPath(self.path)
        except Exception as error:  # noqa: BLE001 (classic Spark and Connect share no error class)
            # A session without the bucket's jars, or a serverless one, has nothing cached.
            logger.debug("Spark did not refresh %s: %s", self.path, type(error).__name__)


def track_reads(tree: Tree, path: str, given_path: str) -> OwnReads:
    """Begin to track the reads of a folder, which the user has spelled as `given_path`."""
    if isinstance(tree, LocalTree):
        # Spark would not expand ~, and would look for the path in its default file system.
        return OwnReads(tree.spark_path(tree.absolute_path(path)))
    return OwnReads(given_path)
