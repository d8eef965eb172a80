"""Chooses how a task opens files, for both planning and reading."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from functools import partial
from typing import Any

from .file_readers import Read, hdfs_file, local_file
from .object_readers import TaskObjects

# Opens the file at an address, to be read up to an offset.
Opener = Callable[[str, int], AbstractContextManager[Read]]


def opener_for(login: Mapping[str, Any] | None) -> Opener:
    """Return the opener for a bucket, for HDFS, or without `login` for a local folder."""
    if login is None:
        return local_file
    return TaskObjects(dict(login)).open if "bucket" in login else partial(hdfs_file, dict(login))
