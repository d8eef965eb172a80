"""A sink's folder on each kind of storage, which tests fill and read without the sink."""

import errno
import json
import os
import shutil
from functools import partial
from pathlib import Path
from urllib.parse import quote, urlsplit
from uuid import uuid4

from file_sink import FileSink
from file_sink.filesystems.buckets import BucketTree
from tests.file_sink.hdfs_world import WatchedHdfs, download, files_of
from tests.file_sink.readers import paths
from tests.file_sink.world import WatchedStorage, WatchedTree
from tests.windowlog.storage.hdfs_world import ask
from windowed import write_once
from windowed.testing.sink_story import frame
from windowlog.storage.local import explain_os_error


class Local:
    """The folder `out` in a new folder."""

    def __init__(self, scratch, url=None):
        self.scratch = scratch / uuid4().hex
        self.scratch.mkdir()
        self.base = f"{url or scratch}/{self.scratch.name}"
        self.path = f"{self.base}/out"

    def tree(self, moment):
        return moment and WatchedTree(moment)

    def put(self, name, data):
        Path(self.path, name).parent.mkdir(parents=True, exist_ok=True)
        Path(self.path, name).write_bytes(data)

    def copy(self):
        """Return a local folder with what readers see now."""
        return Path(self.path)

    def staging(self):
        return paths(Path(f"{self.path}.staging"))

    def leftovers(self):
        records = ("manifests/", "marks/", ".exclusive")
        return [name for name in self.staging() if not any(one in name for one in records)]

    def sink(self, moment=None, **arguments):
        return FileSink(self.path, storage=self.tree(moment), **{"format": "json", **arguments})

    def write(self, run, *rows, redo=False, adopt=None, **arguments):
        sinks = {"out": self.sink(**arguments)}
        return write_once(frame(*rows), "job", run=run, sinks=sinks, redo=redo, adopt=adopt)

    def files(self):
        folder = self.copy()
        return {name: (folder / name).read_bytes() for name in paths(folder)}

    def rows(self):
        found = []
        for name, data in self.files().items():
            if name.endswith(".json"):
                hive = dict(part.split("=") for part in name.split("/") if "=" in part)
                found += [hive | json.loads(line) for line in data.splitlines()]
        return sorted((row["word"], row["n"]) for row in found)


class WithoutExchange(Local):
    """As on NFS or macOS."""

    def tree(self, moment):
        tree = WatchedTree(moment or unwatched)
        tree.cannot_exchange = lambda folder, scratch: "it is not supported"
        tree.exchange = None
        return tree


class InImage(Local):
    """As in a container, where a folder of the image cannot be moved, although new ones can."""

    def tree(self, moment):
        def step(name, action):
            if name.startswith("exchange") and "/replaced/" in name:
                error = OSError(errno.EXDEV, os.strerror(errno.EXDEV))
                raise explain_os_error(error, self.path, "exchanging it") from error
            return (moment or unwatched)(name, action)

        return WatchedTree(step)


class OnHdfs(Local):
    def __init__(self, scratch, url):
        super().__init__(scratch, url)
        self.path = f"hdfs://cluster{urlsplit(self.base).path}/out"

    def tree(self, moment):
        return WatchedHdfs(f"webhdfs://{urlsplit(self.base).netloc}", moment or unwatched)

    def put(self, name, data):
        ask(f"{self.base}/out/{quote(name)}", "PUT", "CREATE", data)

    def copy(self):
        return download(f"{self.base}/out", self.scratch / "copy")

    def staging(self):
        return files_of(f"{self.base}/out.staging")


class WatchedBucket(BucketTree):
    """Each request goes through `moment`."""

    def __init__(self, url, moment):
        super().__init__(url, None)
        self._moment, request = moment, self.bucket.request
        self.bucket.request = lambda doing, call: moment(doing, partial(request, doing, call))

    def records(self, folder):
        return WatchedStorage(super().records(folder), self._moment)


class OnS3(Local):
    def __init__(self, scratch, url):
        from obstore.store import S3Store

        super().__init__(scratch, url)
        assert os.environ["AWS_ENDPOINT_URL"].startswith("http://127.0.0.1:")
        self.store = S3Store.from_url(self.base, client_options={"allow_http": True})

    def tree(self, moment):
        return moment and WatchedBucket(self.path, moment)

    def put(self, name, data):
        self.store.put(f"out/{name}", data)

    def copy(self):
        shutil.rmtree(self.scratch / "out", ignore_errors=True)
        for each in self.store.list("out").collect():
            file = self.scratch / each["path"]
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(self.store.get(each["path"]).bytes())
        return self.scratch / "out"

    def staging(self):
        return [each["path"] for each in self.store.list("out.staging").collect()]


def unwatched(name, action):
    return action()


def new_output(request, kind):
    """Return an empty folder of this kind."""
    scratch = request.getfixturevalue("tmp_path")
    if kind in ("s3", "hdfs"):
        return {"s3": OnS3, "hdfs": OnHdfs}[kind](scratch, request.getfixturevalue(f"on_{kind}"))
    return {"local": Local, "nfs": WithoutExchange, "image": InImage}[kind](scratch)


KINDS = ["local", "nfs", "image", "s3", "hdfs"]


class Pause:
    """Calls `meanwhile` before a driver's step number `at`, or its first with that in its name."""

    def __init__(self, at, meanwhile):
        self.at, self.meanwhile, self.count, self.happened = at, meanwhile, 0, False

    def __call__(self, name, action):
        self.count += 1
        if not self.happened and (
            self.at in name if isinstance(self.at, str) else self.at == self.count
        ):
            self.happened = True
            self.meanwhile()
        return action()
