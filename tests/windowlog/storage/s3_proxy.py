"""S3Proxy: stands between a client and the real S3 server, and spoils chosen requests."""

import http.client
import math
from contextlib import closing
from http.server import BaseHTTPRequestHandler

from tests.windowlog.storage.s3_world import client
from tests.windowlog.storage.served import Served


class S3Proxy(Served):
    """Passes requests on. `seen` has the method, path and headers of each.

    A fault is "lose request", "lose reply", "lose condition" (the PUT overwrites), a status with
    a body that answers in place of the server, or a function that gets a function to pass the
    request on and returns the answer. An answer of None cuts the connection.
    """

    def __init__(self, service):
        self.service = service
        self.seen = []
        self.faults = []
        self._cut_at, self._cut_fault = math.inf, None
        super().__init__(_handler(self))

    def options(self, **more):
        """Return the storage_options that lead through this proxy."""
        return self.service.storage_options | {"endpoint": f"http://{self.authority}"} | more

    def spoil(self, method, ending, *faults):
        """Give one fault each to the next requests with this method and end of the path."""
        self.faults += [(method, ending, fault) for fault in faults]

    def cut_off(self, number, fault):
        """Give a fault to the request with this number, from 1, and lose all later ones."""
        self._cut_at, self._cut_fault = number, fault

    def _fault(self, method, path):
        if len(self.seen) >= self._cut_at:
            return self._cut_fault if len(self.seen) == self._cut_at else "lose request"
        planned = next((f for f in self.faults if f[0] == method and path.endswith(f[1])), None)
        return planned and self.faults.pop(self.faults.index(planned))[2]

    def answer(self, method, path, headers, body):
        self.seen.append((method, path, headers))
        match self._fault(method, path):
            case None:
                return self._pass_on(method, path, headers, body)
            case "lose request":
                return None
            case "lose reply":
                self._pass_on(method, path, headers, body)
                return None
            case "lose condition":
                # The header is signed, so it cannot be removed. Make its condition true instead.
                client(self.service).delete(path.split("/", 2)[2])
                return self._pass_on(method, path, headers, body)
            case (status, text):
                return status, {"Content-Length": str(len(text)), "ETag": '"1"'}, text.encode()
            case function:
                return function(lambda: self._pass_on(method, path, headers, body))

    def _pass_on(self, method, path, headers, body):
        with closing(http.client.HTTPConnection("127.0.0.1", self.service.port, 120)) as server:
            server.request(method, path, body, headers)
            reply = server.getresponse()
            data = reply.read()
        kept = {k: v for k, v in reply.getheaders() if k not in ("Transfer-Encoding", "Connection")}
        return reply.status, {"Content-Length": str(len(data))} | kept, data


def _handler(proxy):
    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def handle_any(self):
            body = self.rfile.read(int(self.headers.get("content-length") or 0))
            answer = proxy.answer(self.command, self.path, dict(self.headers), body)
            self.close_connection = True
            if answer is not None:
                status, headers, data = answer
                self.send_response_only(status)
                for name, value in (headers | {"Connection": "close"}).items():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(b"" if self.command == "HEAD" else data)

        do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = handle_any  # noqa: N815

    return Handler
