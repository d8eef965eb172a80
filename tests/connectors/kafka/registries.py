"""Schema registries for the tests, and confluent-kafka's serializers as producer and consumer."""

import base64
import json
import re
import shutil
import ssl
import subprocess
import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote
from urllib.request import urlopen
from uuid import UUID

import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import SerializationContext

from tests.machine import absent
from windowed.testing.services.daemon import Daemon, LocalService, find_java, free_port


class LoopbackRegistry(ThreadingHTTPServer):
    """The documented REST API, with failures on demand.

    `failures` holds the statuses of the next answers; with None, the connection is dropped.
    `is_behind` tells from a request's path and query whether to answer "not found". A schema's GUID
    is its id as a UUID.
    """

    def __init__(self, login=None, issued=None):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.login, self.failures, self.requests = login, [], []
        self.schemas, self.subjects = [], {}
        self.read_only = False
        self.is_behind = lambda _: False
        self.url = f"http{'s' if issued else ''}://127.0.0.1:{self.server_port}"
        if issued:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(issued.certificate, issued.key)
            self.socket = context.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def frame_json(self, topic, value, role="value"):
        """Register a JSON schema that allows anything, and return the value behind its id."""
        schema = {"schema": "{}", "schemaType": "JSON"}
        _, answer = self.answer(f"/subjects/{topic}-{role}/versions", schema)
        return answer["id"].to_bytes(5) + json.dumps(value).encode()

    def answer(self, path, body):
        if match := re.fullmatch(r"/schemas/ids/(\d+)", path):
            found = dict(enumerate(self.schemas, 1)).get(int(match[1]))
            return (200, found) if found else (404, {"error_code": 40403})
        if match := re.fullmatch(r"/schemas/guids/([-\w]+)", path):
            return self.answer(f"/schemas/ids/{UUID(match[1]).int}", body)
        match = re.fullmatch(r"/subjects/([^/]+)(/versions)?(?:/(latest|\d+))?", path)
        if match is None:
            return 404, {"error_code": 404, "message": "HTTP 404 Not Found"}
        subject = unquote(match[1])
        ids = self.subjects.setdefault(subject, [])
        if body:
            body = {key: one for key, one in body.items() if one and one != "AVRO"}
            body["schema"] = json.dumps(json.loads(body["schema"]))
        if body and match[2] and self.read_only:
            return 403, {"error_code": 40301, "message": "User is denied operation Write"}
        if body and match[2]:
            self.schemas += [body] if body not in self.schemas else []
            ids += [number] if (number := self.schemas.index(body) + 1) not in ids else []
        wanted = [
            {**self.schemas[number - 1], "id": number, "version": version, "subject": subject}
            for version, number in enumerate(ids, 1)
            if (self.schemas[number - 1] == body if body else match[3] in ("latest", str(version)))
        ]
        return (200, wanted[-1]) if wanted else (404, {"error_code": 40403 if ids else 40401})


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        server, path = self.server, self.path.partition("?")[0]
        content = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        server.requests.append(self.path)
        login = server.login and f"Basic {base64.b64encode(server.login.encode()).decode()}"
        if server.failures:
            status, answer = server.failures.pop(0), {}
        elif server.is_behind(self.path):
            status, answer = 404, {"error_code": 40403}
        elif login and self.headers.get("Authorization") != login:
            status, answer = 401, {"error_code": 401, "message": "Unauthorized"}
        else:
            status, answer = server.answer(path, json.loads(content or "null"))
        if status is not None:
            content = json.dumps(answer).encode()
            self.send_response(status)
            self.send_header("Content-Length", str(len(content)))
            self.send_header("Location", "/moved")
            self.end_headers()
            self.wfile.write(content)

    def do_POST(self):
        self.do_GET()

    def log_message(self, *_):
        pass


class Confluent:
    """Writes and reads records as Confluent's client does."""

    def __init__(self, url, **more):
        self.url = url
        self.client = SchemaRegistryClient({"url": url, **more})

    def __enter__(self):
        return self

    def __exit__(self, *details):
        self.client.__exit__(*details)

    def encode(self, topic, schema, value, role="value", references=()):
        text = json.dumps(schema)
        schema = Schema(text, "AVRO", list(references)) if references else text
        serializer = AvroSerializer(self.client, schema, conf=_BY_TOPIC)
        return serializer(value, SerializationContext(topic, role))

    def decode(self, topic, data):
        deserializer = AvroDeserializer(self.client, conf=_BY_TOPIC)
        return deserializer(data, SerializationContext(topic, "value"))


_BY_TOPIC = {"subject.name.strategy.type": "TOPIC"}


class Apicurio(LocalService):
    """A real registry, which keeps its schemas in memory."""

    VERSION = "2.3.1.Final"

    def __init__(self):
        super().__init__("apicurio", None)
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}/apis/ccompat/v6"

    def start(self):
        settings = ["-Dquarkus.http.host=127.0.0.1", f"-Dquarkus.http.port={self.port}"]
        java = [find_java("Apicurio"), "-Xmx512m", "-XX:TieredStopAtLevel=1", *settings]
        self._let_run()
        command = [*java, "-jar", str(self._jar())]
        self._daemons = (Daemon("apicurio", self.folder, lambda: command, self._answers),)
        self._daemons[0].start()

    def _jar(self):
        maven = shutil.which("mvn") or absent("Apicurio is downloaded with Maven")
        name = f"apicurio-registry-app-{self.VERSION}"
        artifact = f"-Dartifact=io.apicurio:apicurio-registry-app:{self.VERSION}:tar.gz:all"
        command = [maven, "-q", "-B", "dependency:copy", artifact, "-DoutputDirectory=."]
        subprocess.run(command, check=True, cwd=self.folder, timeout=900)
        subprocess.run(["tar", "xf", f"{name}-all.tar.gz"], check=True, cwd=self.folder)
        return self.folder / f"{name}-runner.jar"

    def _answers(self):
        with suppress(OSError), urlopen(f"{self.url}/subjects", timeout=10):
            return True
        return False


@pytest.fixture(
    scope="module", params=[LoopbackRegistry, pytest.param(Apicurio, marks=pytest.mark.soak)]
)
def registry(request):
    with request.param() as server:
        yield server


@pytest.fixture(scope="module")
def confluent(registry):
    with Confluent(registry.url) as client:
        yield client


def record(title="Order", /, **fields):
    """Return a record schema. A tuple is a field's type and its default."""
    members = [
        {"name": name, "type": kind[0], "default": kind[1]}
        if isinstance(kind, tuple)
        else {"name": name, "type": kind}
        for name, kind in fields.items()
    ]
    return {"type": "record", "name": title, "fields": members}


def logical(base, name, **more):
    return {"type": base, "logicalType": name, **more}


MONEY = logical("bytes", "decimal", precision=10, scale=2)
