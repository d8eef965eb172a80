"""obstore's client, with requests that show in a run's health and end when the run is stopped.

This also runs in Spark's tasks.
"""

from __future__ import annotations

import io
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from dataclasses import replace
from functools import partial
from typing import IO, Any, NamedTuple

from windowed_base.messages.waits import ConnectionSilent
from windowed_base.retries.transfers import OWN_TIMEOUT, Transfers

# Any usable connection sends this much within the `read_timeout`.
_SMALL_UPLOAD_BYTES = 16 * 2**10


class Download(NamedTuple):
    """The answer to `get`. `bytes` fetches its body."""

    meta: Mapping[str, Any]
    attributes: Mapping[str, str]
    bytes: Callable[[], Any]


class BucketClient:
    """Has the methods of obstore's stores that the kit uses, and raises obstore's errors.

    Args:
        connect: Returns a store that has these `client_options`.
        options: The `client_options`.
        transfers: Watches large uploads, because `read_timeout` would limit their whole time.
    """

    def __init__(
        self, connect: Callable[..., Any], options: Mapping[str, str], transfers: Transfers
    ) -> None:
        self._store = store = connect(client_options=options)
        self._requests = replace(transfers, timeout_s=OWN_TIMEOUT)
        self._uploads = transfers
        for_uploads = {name: value for name, value in options.items() if name != "read_timeout"}
        self._connect_for_uploads = partial(connect, client_options=for_uploads)
        self._upload_store: Any = None
        self.copy = partial(self._requests.call, store.copy)
        self.delete = partial(self._requests.call, store.delete)
        self.get_range = partial(self._requests.call, store.get_range)
        self.head = partial(self._requests.call, store.head)
        self.list_with_delimiter = partial(self._requests.call, store.list_with_delimiter)

    def get(self, key: str, **options: Any) -> Download:
        """Request an object, and return when its headers have arrived."""
        answer = self._requests.call(self._store.get, key, **options)
        return Download(answer.meta, answer.attributes, partial(self._requests.call, answer.bytes))

    def list(self, prefix: str | None, chunk_size: int = 1000) -> Iterator[Any]:
        """Yield the objects below a prefix in pages."""
        return self._requests.iterate(self._store.list(prefix, chunk_size=chunk_size))

    def put(self, key: str, data: bytes | IO[bytes], **options: Any) -> None:
        """Upload bytes or a whole file, for as long as the server takes data."""
        if isinstance(data, bytes | bytearray | memoryview):
            self._upload(key, data, len(data), options)
            return
        size = data.seek(0, io.SEEK_END)
        data.seek(0)
        with closing(_LentFile(data)) as file:
            self._upload(key, file, size, options)

    def _upload(self, key: str, data: object, size: int, options: Mapping[str, Any]) -> None:
        from obstore.exceptions import GenericError

        if size <= _SMALL_UPLOAD_BYTES:
            self._requests.call(self._store.put, key, data, **options)
            return
        store = self._upload_store = self._upload_store or self._connect_for_uploads()
        try:
            self._uploads.call(store.put, key, data, **options)
        except ConnectionSilent as error:
            self._upload_store = None
            raise GenericError(str(error)) from None


class _LentFile:
    """Keeps an abandoned upload from moving the position of a file that its retry is reading."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file: IO[bytes] | None = file
        self._lock = threading.Lock()

    def read(self, size: int = -1) -> bytes:
        with self._lock:
            return self._require_file().read(size)

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        with self._lock:
            return self._require_file().seek(offset, whence)

    def close(self) -> None:
        with self._lock:
            self._file = None

    def _require_file(self) -> IO[bytes]:
        if self._file is None:
            raise OSError("the upload was given up")
        return self._file
