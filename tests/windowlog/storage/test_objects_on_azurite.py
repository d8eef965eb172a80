"""The log and the state on Azurite, Microsoft's emulator of Azure Blob Storage."""

import base64
import hmac
import http.client
import secrets
import shutil
import socket
import subprocess
from contextlib import closing
from email.utils import formatdate

import pytest
from obstore.store import AzureStore

from file_sink import FileState
from tests.file_sink.state import test_s3
from tests.machine import absent
from windowed.testing import StorageContract
from windowed.testing.fakes import parse_schema
from windowed.testing.services.daemon import FETCH_S_MAX, Daemon, cache_folder, free_port
from windowed_base.messages.errors import ObjectStoreRefused
from windowlog.storage import ObjectStorage

pytestmark = pytest.mark.soak
VERSION = "3.35.0"
ACCOUNT, CONTAINER = "windowed", "tests"


def _program():
    folder = cache_folder() / f"azurite-{VERSION}"
    program = folder / "node_modules" / ".bin" / "azurite-blob"
    if not (folder / "complete").exists():
        if shutil.which("npm") is None:
            absent("npm, which installs Azurite")
        options = ["--prefix", folder, "--no-audit", "--no-fund", "--ignore-scripts"]
        command = ["npm", "install", *options, f"azurite@{VERSION}"]
        subprocess.run(command, check=True, timeout=FETCH_S_MAX)
        (folder / "complete").touch()
    return program


def _listens(port):
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


def _create_container(port, key):
    """Sign the request by the "Shared Key" scheme, because obstore cannot create a container."""
    headers = {"x-ms-date": formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
    lines = ["PUT", *[""] * 11, *(f"{name}:{value}" for name, value in headers.items())]
    lines += [f"/{ACCOUNT}/{ACCOUNT}/{CONTAINER}", "restype:container"]
    signature = base64.b64encode(hmac.digest(key, "\n".join(lines).encode(), "sha256")).decode()
    headers["Authorization"] = f"SharedKey {ACCOUNT}:{signature}"
    with closing(http.client.HTTPConnection("127.0.0.1", port, 120)) as connection:
        connection.request("PUT", f"/{ACCOUNT}/{CONTAINER}?restype=container", headers=headers)
        assert connection.getresponse().status == 201


@pytest.fixture(scope="module")
def azurite(tmp_path_factory):
    """The storage_options of a running Azurite with a random key."""
    folder, port, key = tmp_path_factory.mktemp("azurite"), free_port(), secrets.token_bytes(32)
    text = base64.b64encode(key).decode()
    command = ["env", f"AZURITE_ACCOUNTS={ACCOUNT}:{text}", str(_program()), "--silent"]
    command += ["--blobHost", "127.0.0.1", "--blobPort", str(port), "--disableTelemetry"]
    command += ["--location", str(folder), "--skipApiVersionCheck"]  # Arrow's client is newer
    (folder / "running").touch()
    server = Daemon("azurite", folder, lambda: command, lambda: _listens(port))
    try:
        server.start()
        _create_container(port, key)
        endpoint = f"http://127.0.0.1:{port}/{ACCOUNT}"
        yield {"endpoint": endpoint, "account_name": ACCOUNT, "account_key": text}
    finally:
        server.kill()


class TestLogOnAzurite(StorageContract):
    walk_steps = 60

    @pytest.fixture
    def storage(self, azurite):
        self.options = azurite
        url = f"abfss://{CONTAINER}@{ACCOUNT}.dfs.core.windows.net/{secrets.token_hex(6)}"
        return ObjectStorage(url, storage_options=azurite)

    def another(self, storage):
        return ObjectStorage(storage.describe(), storage_options=self.options)


class TestStateOnAzurite(test_s3.TestOnS3):
    @pytest.fixture
    def place(self, azurite):
        self.options, prefix = azurite, secrets.token_hex(6)
        plain = {"allow_http": True}
        self.objects = AzureStore(CONTAINER, prefix=prefix, **azurite, client_options=plain)
        return f"az://{CONTAINER}/{prefix}"

    def store(self, place, schema="word string, n bigint"):
        return FileState(
            place, schema=parse_schema(schema), key="word", storage_options=self.options
        )


def test_a_missing_container_and_a_wrong_key_are_refused(azurite):
    with pytest.raises(ObjectStoreRefused, match="Check the name of the bucket or container"):
        ObjectStorage("az://missing/log", storage_options=azurite).read("record")
    wrong = azurite | {"account_key": base64.b64encode(secrets.token_bytes(32)).decode()}
    with pytest.raises(ObjectStoreRefused, match="Check that the credentials"):
        ObjectStorage(f"az://{CONTAINER}/log", storage_options=wrong).read("record")


def test_a_lost_reply_can_be_settled(azurite):
    """That needs the creator's token to be stored with the blob."""
    ObjectStorage(f"az://{CONTAINER}/token", storage_options=azurite).create("record", b"")
    store = AzureStore(CONTAINER, **azurite, client_options={"allow_http": True})
    assert len(store.get("token/record", options={"head": True}).attributes["creator"]) == 32
