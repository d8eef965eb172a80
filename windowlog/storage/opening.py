"""Turns the arguments `log=` and `mirror=` into a storage."""

from __future__ import annotations

import os
import re
from typing import TYPE_CHECKING, TypeAlias, cast

from windowed_base.arguments import check_flag, known_arguments
from windowed_base.clients.hdfs.paths import is_hdfs
from windowed_base.clients.local_paths import is_file_url
from windowed_base.clients.urls import naming_argument, refuse_bare_address, url_error
from windowed_base.contracts import Storage
from windowed_base.messages.errors import BadArgument
from windowlog.storage.by_url import UrlStorage, storage_for, url_storages
from windowlog.storage.database import DatabaseStorage, is_engine_or_url
from windowlog.storage.local import LocalStorage
from windowlog.storage.mirrored import MirroredStorage

if TYPE_CHECKING:
    from sqlalchemy import URL, Engine


Place: TypeAlias = "str | os.PathLike[str] | URL | Engine | Storage"

# Also matches a URL with too few slashes, so that a typo does not create a folder `webhdfs:`.
_SCHEME = re.compile(r"([A-Za-z][A-Za-z0-9+._-]+):(?:[A-Za-z0-9+.-]+:)?/")
_FILE_URL_WITH_LOGIN = re.compile(r"(?i)file:/+[^/]*:[^/]*@")
# Database URLs that need no slashes, such as jdbc:sqlite:log.db.
_WITHOUT_SLASHES = ("jdbc:", "sqlite:", "duckdb:")


@known_arguments
def open_storage(where: Place) -> Storage:
    """Return the storage at a location, without reading or creating anything.

    Args:
        where: A local path, a URL such as `s3://…`, `hdfs:///…` or `postgresql://…`, a
            SQLAlchemy engine, or a Storage, which is returned as it is.

    Raises:
        BadArgument: The value is none of these, or no storage supports the URL's scheme.

    Example:
        >>> open_storage("/var/lib/wordcount").describe()
        '/var/lib/wordcount'
    """
    if _is_database(where):
        with naming_argument(url="where"):
            return DatabaseStorage(cast("str | URL | Engine", where))
    if isinstance(where, str) and _SCHEME.match(where.lstrip()) and not _is_local_url(where):
        kind = _find_storage(where)
        if kind is None:
            raise _unsupported(where)
        with naming_argument(url="where"):
            return kind(where)
    if not Storage.missing_methods(where):
        return cast("Storage", where)
    if not isinstance(where, str | os.PathLike):
        raise _unsupported(where)
    refuse_bare_address("where", where, "webhdfs")
    with naming_argument(path="where"):
        return LocalStorage(where)


def _find_storage(url: str) -> type[UrlStorage] | None:
    if is_hdfs(url):
        return storage_for("hdfs")  # Hadoop also takes hdfs:/FOLDER, with one slash.
    scheme, separator, _ = url.partition("://")
    return storage_for(scheme) if separator else None


def _is_local_url(where: str) -> bool:
    """Accept a `file:` URL, unless it has a login that would become the name of a folder."""
    return is_file_url(where) and not _FILE_URL_WITH_LOGIN.match(where)


def _is_database(where: object) -> bool:
    """Recognise the forms of a database that have no `scheme://`."""
    if isinstance(where, str):
        return where.startswith(_WITHOUT_SLASHES) and not os.path.isdir(where)
    # Paths and storages come first, so that they do not import SQLAlchemy.
    is_other = isinstance(where, os.PathLike) or not Storage.missing_methods(where)
    return not is_other and is_engine_or_url(where)


def _unsupported(where: object) -> BadArgument:
    urls = ", ".join(kind.url_example for kind in url_storages() if kind.url_example)
    allowed = f"Pass the path of a local folder, {urls}, or a Storage such as MemoryStorage()"
    return url_error("where", where, allowed)


@known_arguments
def open_sides(where: Place, mirror: Place | None, *, required: object) -> Storage:
    """Return the storage of a log, with a replica if `mirror` is given. Does no I/O.

    Args:
        where: The log's location, as for `open_storage`.
        mirror: A second location, or None.
        required: If False, runs continue while the replica is unavailable.
    """
    required = check_flag("mirror_required", required)
    if mirror is not None:
        first = open_storage(where)
        with naming_argument(where="mirror"):
            second = open_storage(mirror)
        return MirroredStorage(first, second, required=required)
    if not required:
        allowed = "This log has no replica. Add mirror=, or leave out mirror_required="
        raise BadArgument(argument="mirror_required", value=required, allowed=allowed)
    return open_storage(where)
