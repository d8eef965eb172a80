"""A new storage is one new file in the package, and nothing else."""

import sys

import pytest

import windowlog.storage
from tests.windowlog.drafts import begun
from windowed_base.messages.errors import BadArgument
from windowlog import WindowLog
from windowlog.storage import HdfsStorage, open_storage

NEW_FILE = """
from windowed_base.messages.errors import BadArgument
from windowlog.storage.by_url import UrlStorage
from windowlog.storage.local import LocalStorage


class BucketStorage(LocalStorage, UrlStorage):
    schemes = ("bucket", "pail")
    url_example = "bucket:///FOLDER"

    def __init__(self, url):
        if url.endswith("://"):
            raise BadArgument(argument="url", value=url, allowed="Add a folder")
        super().__init__(url.partition("://")[2])

    @classmethod
    def accepts(cls, scheme):
        return scheme.startswith(("bucket+", "web"))
"""


@pytest.fixture(autouse=True)
def new_file(tmp_path, monkeypatch):
    """Add bucket.py to the package without writing into the source tree."""
    (tmp_path / "bucket.py").write_text(NEW_FILE)
    monkeypatch.setattr(windowlog.storage, "__path__", [*windowlog.storage.__path__, str(tmp_path)])
    yield
    sys.modules.pop("windowlog.storage.bucket", None)
    vars(windowlog.storage).pop("bucket", None)


@pytest.mark.parametrize("scheme", ["pail", "bucket+driver"])
def test_one_new_file_serves_logs_and_mirrors(tmp_path, scheme):
    """For the schemes that it lists and those that it accepts."""
    log = WindowLog(f"bucket://{tmp_path}/log", mirror=f"{scheme}://{tmp_path}/copy")
    begun(log.storage, 1)
    for side in ("log", "copy"):
        record = tmp_path / side / "windows" / "000000000001.json"
        assert record.read_bytes().startswith(b"windowlog 1 window 1 ")


def test_a_listed_scheme_wins_over_an_accepted_one():
    """Although bucket.py sorts before hdfs.py."""
    assert isinstance(open_storage("webhdfs://namenode/state"), HdfsStorage)


def test_an_unsupported_url_is_answered_with_all_supported_ones():
    """The message needs no list of its own."""
    with pytest.raises(BadArgument, match=r"bucket:///FOLDER, .*webhdfs://NAMENODE"):
        WindowLog("unheard-of://host/state")


def test_its_errors_name_the_argument_that_the_user_passed(tmp_path):
    """The storage itself only knows `url`."""
    with pytest.raises(BadArgument, match=r"^mirror='pail://' cannot be used\. Add a folder"):
        WindowLog(tmp_path, mirror="pail://")
