"""S3Service, on the real server."""

import os
import stat
import sys
import threading
from datetime import timedelta
from pathlib import Path

import pytest
from obstore.exceptions import AlreadyExistsError, GenericError, PermissionDeniedError
from obstore.store import S3Store

from windowed.testing.services import S3Service, ServiceUnavailable, standing
from windowed.testing.services.programs import fetch_program


def client(url, options):
    retry = {"max_retries": 0, "retry_timeout": timedelta(seconds=60)}
    return S3Store.from_url(url, **options, client_options={"allow_http": True}, retry_config=retry)


def test_it_checks_keys_and_if_none_match(s3, on_s3):
    store = client(on_s3, s3.storage_options)
    store.put("a", b"first", mode="create")
    with pytest.raises(AlreadyExistsError):
        store.put("a", b"second", mode="create")
    with pytest.raises(PermissionDeniedError):
        client(on_s3, s3.storage_options | {"secret_access_key": "wrong"}).put("a", b"third")
    assert store.get("a").bytes() == b"first"


def test_a_kill_during_writes_loses_none_that_was_acknowledged(s3, on_s3):
    store = client(on_s3, s3.storage_options)
    acknowledged = {}
    busy = threading.Event()

    def write():
        with pytest.raises(GenericError):  # noqa: PT012
            while True:
                name, data = str(len(acknowledged)), os.urandom(1000)
                store.put(name, data, mode="create")
                acknowledged[name] = data
                if len(acknowledged) == 30:
                    busy.set()

    writer = threading.Thread(target=write)
    writer.start()
    assert busy.wait(120)
    s3.server.kill()
    writer.join()
    s3.start()
    assert {name: store.get(name).bytes() for name in acknowledged} == acknowledged


@pytest.mark.skipif(sys.platform != "linux", reason="sockets are read in /proc")
def test_it_listens_on_one_loopback_port(s3):
    process = Path(f"/proc/{s3.server._process_id}")
    own = {os.path.realpath(file).rpartition(":")[2] for file in (process / "fd").iterdir()}
    rows = [r.split() for t in process.glob("net/tcp*") for r in t.read_text().splitlines()[1:]]
    listening = {row[1] for row in rows if row[3] == "0A" and f"[{row[9]}]" in own}
    ipv4, ipv6 = f"0100007F:{s3.port:04X}", f"{24 * '0'}01000000:{s3.port:04X}"
    assert listening - {ipv6} == {ipv4}


def test_a_background_server_publishes_its_address_and_keys(s3, tmp_path):
    try:
        found = standing.start(tmp_path, ["s3"])
        options = {
            "endpoint": found["S3_ENDPOINT"],
            "access_key_id": found["AWS_ACCESS_KEY_ID"],
            "secret_access_key": found["AWS_SECRET_ACCESS_KEY"],
        }
        client(f"s3://{found['S3_BUCKET']}", options).put("a", b"")
        assert options["secret_access_key"] != s3.secret_access_key
        assert stat.S_IMODE((tmp_path / "s3" / "keys").stat().st_mode) == 0o600
    finally:
        assert standing.stop(tmp_path) == ["s3"]


@pytest.fixture
def bare(tmp_path, monkeypatch):
    """A machine with an empty cache, whose path has only `tmp_path`."""
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("WINDOWED_SERVICES_CACHE", str(tmp_path / "cache"))
    return tmp_path


def installer(folder, code):
    (folder / "mamba").write_text(f"#!{sys.executable} -S\nimport os, sys\n{code}\n")
    (folder / "mamba").chmod(0o755)


@pytest.mark.usefixtures("outside")
def test_a_machine_without_an_installer_is_told_what_to_do(bare):
    with pytest.raises(ServiceUnavailable, match=r"no micromamba.*Put `minio` on the path"):
        S3Service().start()


def test_a_failed_download_quotes_the_installer_and_leaves_nothing(bare):
    installer(bare, "sys.exit('no such package')")
    with pytest.raises(ServiceUnavailable, match="mamba reports: no such package"):
        fetch_program("some-server", package="some")
    assert list((bare / "cache" / "programs").iterdir()) == []


def test_a_program_is_downloaded_once(bare):
    code = "to = sys.argv[5] + '/bin'; os.makedirs(to); os.open(to + '/some-server', os.O_CREAT)"
    installer(bare, code)
    first = fetch_program("some-server", package="some")
    (bare / "mamba").unlink()
    assert fetch_program("some-server", package="some") == first
    assert list(first.parent.iterdir()) == [first]
