"""Keeps a job that reads its own folder from building on outdated rows."""

from __future__ import annotations

import logging
from dataclasses import dataclass, field
from typing import Any

logger = logging.getLogger(__name__)


@dataclass(slots=True)
class OwnReads:
    """Belongs to the sink, because one call of `write_once` opens it several times.

    `path` is spelled as Spark reads it. `outdated` has the partitions, or "" for the whole
    folder, in which the call found an overwrite unfinished. Its frame was made before that.
    """

    path: str
    outdated: set[str] = field(default_factory=set)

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
