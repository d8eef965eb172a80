"""A proxy on the loopback interface for any protocol, which fails or slows down."""

import socket
import struct
import threading
import time
from contextlib import suppress

REFUSE, RESET, SILENCE = TROUBLES = "refuse", "reset", "silence"
_SLOW_PIECE_BYTES = 4096


class Network:
    """Forwards `port` to the server's port until `fail` is called.

    A connection that has gone silent stays so after `heal`, and neither side learns that the other
    has closed it. `met_trouble` is set when a client has run into the present trouble.

    `rate` limits the bytes a second of each connection, and `moved` counts the bytes of all. With
    `is_narrow`, the proxy buffers as little as a router, so a sender sees its bytes leave slowly.
    `edit` may change what the server answers.
    """

    def __init__(self, server_port, port=0, *, is_narrow=False):
        self.rate = None
        self.moved = 0
        self.edit = lambda data: data
        self._is_narrow = is_narrow
        self.server_port = server_port
        self.met_trouble = threading.Event()
        self._trouble = None
        self._sockets = set()
        self._silent = set()
        self._lock = threading.Lock()
        # This socket keeps the port ours while nothing listens on it.
        self._reservation = _bound(port)
        self.port = self._reservation.getsockname()[1]
        self._listen()

    def fail(self, trouble):
        """Begin one of TROUBLES, for open and new connections."""
        self.met_trouble.clear()
        if trouble == REFUSE:
            self._stop_listening()
            self.met_trouble.set()  # The kernel refuses, so nobody sees the attempts.
        with self._lock:
            self._trouble = trouble
            if trouble == SILENCE:
                self._silent |= self._sockets
            else:
                self._reset(self._sockets - self._silent)

    def heal(self):
        """Forward new connections again."""
        was_refusing = self._trouble == REFUSE
        self._trouble = None
        if was_refusing:
            self._listen()

    def close(self):
        """Close the port and all connections."""
        self._stop_listening()
        self._reservation.close()
        with self._lock:
            self._reset(set(self._sockets))

    def _listen(self):
        self._listener = _bound(self.port)
        if self._is_narrow:
            self._listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2 * _SLOW_PIECE_BYTES)
        self._listener.listen()
        self._accepting = _start(self._accept, self._listener)

    def _stop_listening(self):
        with suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._accepting.join()
        self._listener.close()

    def _accept(self, listener):
        with suppress(OSError):
            while True:
                client, _ = listener.accept()
                with self._lock:
                    self._serve(client)

    def _serve(self, client):
        self._sockets.add(client)
        if self._trouble:
            self.met_trouble.set()
        if self._trouble == SILENCE:
            self._silent.add(client)
            _start(self._forward, client, None, True)
            return
        server = socket.socket()
        self._sockets.add(server)
        if self._trouble or server.connect_ex(("127.0.0.1", self.server_port)):
            self._reset({client, server})
            return
        _start(self._forward, client, server, True)
        _start(self._forward, server, client, False)

    def _forward(self, sender, receiver, is_client):
        with suppress(OSError):
            sender.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := sender.recv(_SLOW_PIECE_BYTES if self.rate else 2**16):
                if sender not in self._silent:
                    receiver.sendall(data if is_client else self.edit(data))
                    self.moved += len(data)
                    if self.rate:
                        time.sleep(len(data) / self.rate)
                elif is_client:
                    self.met_trouble.set()
        with self._lock:
            if sender not in self._silent:
                self._end({sender, receiver})

    def _reset(self, connections):
        for connection in connections:
            with suppress(OSError):
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self._end(connections)

    def _end(self, connections):
        self._sockets -= connections
        for connection in connections:
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RD)  # This wakes its thread, and sends nothing.
            connection.close()


def _bound(port):
    bound = socket.socket()
    bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    bound.bind(("127.0.0.1", port))
    return bound


def _start(work, *arguments):
    thread = threading.Thread(target=work, args=arguments, daemon=True)
    thread.start()
    return thread
