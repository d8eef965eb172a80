"""A folder on the real S3 server, and a run of FileInput over it whose requests are recorded."""

from __future__ import annotations

import http.client
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.server import BaseHTTPRequestHandler
from typing import Any

from obstore.store import S3Store

from connectors import FileInput
from tests.windowlog.storage.served import Served
from windowed.testing.input_contract import InputRun
from windowed.testing.services import S3Service


class Recorder(Served):
    """A proxy that lists requests as LIST, HEAD or GET. It answers 503 where `fails` says so."""

    def __init__(self, s3: S3Service) -> None:
        self.seen: list[str] = []
        self.fails: Callable[[str], object] = lambda verb: False
        recorder = self

        class Handler(BaseHTTPRequestHandler):
            def forward(self) -> None:
                verb = "LIST" if "list-type" in self.path else self.command
                recorder.seen.append(verb)
                if recorder.fails(verb):
                    self.send_error(503)
                    return
                with closing(http.client.HTTPConnection("127.0.0.1", s3.port)) as server:
                    server.request(self.command, self.path, headers=dict(self.headers))
                    answer = server.getresponse()
                    self.send_response_only(answer.status)
                    for name, value in answer.getheaders():
                        if name.lower() != "transfer-encoding":
                            self.send_header(name, value)
                    self.end_headers()
                    self.wfile.write(answer.read())

            do_GET = do_HEAD = forward  # noqa: N815

            def log_message(self, *arguments: Any) -> None:
                pass

        super().__init__(Handler)

    def take(self) -> list[str]:
        """The requests since the last call."""
        seen, self.seen = self.seen, []
        return seen


class Bucket:
    """`url` is the input's folder. `options` go to FileInput."""

    def __init__(self, s3: S3Service, url: str, recorder: Recorder) -> None:
        self.url = f"{url}/in"
        self.key = self.url.split("/", 3)[3]
        self.recorder = recorder
        self.store = S3Store(
            s3.bucket, config=s3.storage_options, client_options={"allow_http": True}
        )
        self.login = s3.storage_options | {"endpoint": f"http://{recorder.authority}"}
        self.options: dict[str, Any] = {"storage_options": self.login}

    def make(self) -> FileInput:
        return FileInput(self.url, **self.options)

    def start(self, spark: Any = None, **options: Any) -> InputRun:
        self.options |= options
        return InputRun(self.make, spark).start()

    def put(self, path: str, data: bytes | str, *, multipart: bool = False) -> None:
        """Upload an object. A multipart upload gives the same bytes another ETag."""
        data = data.encode() if isinstance(data, str) else data
        self.store.put(f"{self.key}/{path}", data, use_multipart=multipart)

    def put_all(self, objects: Mapping[str, str]) -> None:
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(self.put, objects, objects.values()))

    def delete(self, path: str) -> None:
        self.store.delete(f"{self.key}/{path}")


def values(rows: list[dict[str, Any]]) -> list[str]:
    return [row["value"] for row in rows]
