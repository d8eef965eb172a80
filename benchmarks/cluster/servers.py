"""The servers of the cluster's benchmarks, and a relay that counts who fetches a bucket's bytes."""

from __future__ import annotations

import os
import select
import socket
import threading
from contextlib import ExitStack, suppress
from functools import cached_property
from pathlib import Path
from socketserver import BaseRequestHandler, ThreadingTCPServer
from typing import Any

from windowed.testing.services import KafkaService, PostgresService, S3Service, SparkClusterService

_HOST = "127.0.0.1"
_PIECE_BYTES = 2**20


class Servers(ExitStack):
    """A cluster with two workers of `slots` each. The other servers start on first use."""

    def __init__(self, folder: Path, slots: int) -> None:
        super().__init__()
        # Drivers and executors inherit this, so none of them asks a cloud for credentials.
        os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
        self.folder = folder
        self.cluster = self.enter_context(SparkClusterService(folder / "cluster", cores=slots))

    @cached_property
    def broker(self) -> str:
        """The address of a Kafka broker."""
        return self.enter_context(KafkaService(self.folder / "kafka")).bootstrap

    @cached_property
    def postgresql(self) -> PostgresService:
        """A server that does not wait for its disk, since no benchmark here times its writes."""
        settings = {"fsync": "off", "autovacuum": "off"}
        return self.enter_context(PostgresService(self.folder / "postgresql", settings=settings))

    @cached_property
    def s3(self) -> S3Service:
        """An S3 server with one bucket."""
        return self.enter_context(S3Service(self.folder / "s3"))

    @cached_property
    def relay(self) -> CountingRelay:
        """A second address of the S3 server."""
        relay = self.enter_context(CountingRelay(self.s3.port))
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        self.callback(relay.shutdown)
        return relay


class CountingRelay(ThreadingTCPServer):
    """Forwards connections to a local port, and counts the bytes that each process receives."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, port: int) -> None:
        super().__init__((_HOST, 0), BaseRequestHandler)
        self.endpoint = f"http://{_HOST}:{self.server_address[1]}"
        self._port = port
        self._watched: set[int] = set()
        # The process and the size of each piece. Threads can append to a list without a lock.
        self._pieces: list[tuple[int | None, int]] = []

    def watch(self, pid: int) -> None:
        """Begin at zero, and tell the new connections of this process from all others."""
        self._watched = self._watched | {pid}
        self._pieces.clear()

    def received_bytes(self, pid: int | None) -> int:
        """Return the bytes of a watched process, or for None those of the unwatched ones."""
        return sum(size for owner, size in self._pieces if owner == pid)

    def finish_request(self, request: Any, client_address: Any) -> None:
        """Forward one connection until either side closes it."""
        owner = self._find_owner(client_address[1])
        with suppress(ConnectionError), socket.create_connection((_HOST, self._port)) as server:
            peers = {request: server, server: request}
            for peer in peers:
                peer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while True:
                [sender, *_], _, _ = select.select(list(peers), [], [])
                if not (piece := sender.recv(_PIECE_BYTES)):
                    return
                if sender is server:
                    self._pieces.append((owner, len(piece)))
                peers[sender].sendall(piece)

    def _find_owner(self, client_port: int) -> int | None:
        ports = [client_port, self.server_address[1]]
        links = set()
        for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
            _, local, remote, *_, inode = line.split()[:10]
            if [int(address[-4:], 16) for address in (local, remote)] == ports:
                links.add(f"socket:[{inode}]")
        for pid in self._watched:
            for descriptor in Path(f"/proc/{pid}/fd").glob("*"):
                with suppress(OSError):
                    if os.readlink(descriptor) in links:
                        return pid
        return None
