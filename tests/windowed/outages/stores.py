"""The rows for buckets, HDFS and the lakes."""

from contextlib import ExitStack
from functools import partial
from urllib.parse import urlsplit

import pyarrow

from tests.lake_sink.lakes import DeltaLake, IcebergLake
from tests.lake_sink.rest_catalog import rest_catalog
from tests.windowlog.storage.hdfs_world import ask
from tests.windowlog.storage.s3_world import client, objects

_AS_JSON = "format='json', schema='id bigint'"


def _encode(ids):
    return "".join(f'{{"id": {number}}}\n' for number in ids).encode()


def _through_proxy(world, url):
    port = urlsplit(url).port
    return url.replace(f":{port}", f":{world.proxy(port)}", 1)


def _bucket(world):
    """Return the server and a folder's URL. Only the job's own requests go through the proxy."""
    server, url = world.fixture("s3"), world.fixture("on_s3")
    world.environment["AWS_ENDPOINT_URL"] = f"http://127.0.0.1:{world.proxy(server.port)}"
    return server, url


def _bucket_input(world):
    server, url = _bucket(world)
    world.source = f"connectors.FileInput({url!r}, {_AS_JSON})"
    world.send = lambda ids: client(server, url).put(f"{ids[0]:04}.json", _encode(ids))


def _bucket_sink(world):
    server, url = _bucket(world)

    def stored():
        files = [data for key, data in objects(server, url).items() if key.endswith(".csv")]
        return [int(line) for data in files for line in data.split() if line.isdigit()]

    world.sink = f"file_sink.FileSink({url!r}, format='csv')"
    world.stored = stored


def _bucket_log(world):
    _, url = _bucket(world)
    world.log = repr(url)


def _through_hdfs_proxy(world, url):
    """An outage is that of the name node. A slow link leads to the data node, as the rows do."""
    proxied = _through_proxy(world, url)
    if world.is_narrow:
        name_node = world.network
        world.request.addfinalizer(name_node.close)
        port = world.fixture("hdfs")._data_node_port()
        real, ours = (f":{one}/webhdfs".encode() for one in (port, world.proxy(port)))
        name_node.edit = lambda data: data.replace(real, ours)
    return proxied


def _hdfs_input(world):
    server, url = world.fixture("hdfs"), world.fixture("on_hdfs")
    path = server.hdfs_url + urlsplit(url).path
    storage = _through_hdfs_proxy(world, server.webhdfs_url)
    world.source = f"connectors.FileInput({path!r}, storage={storage!r}, {_AS_JSON})"
    world.send = lambda ids: ask(f"{url}/{ids[0]:04}.json", "PUT", "CREATE", _encode(ids))


def _hdfs_log(world):
    world.log = repr(_through_hdfs_proxy(world, world.fixture("on_hdfs")))


def _ids_in(lake):
    return [number for (number,) in lake.rows()]


def _delta_input(world):
    _, url = _bucket(world)
    lake = DeltaLake(world.folder, url)
    world.source = f"connectors.DeltaInput({url!r})"
    world.send = lambda ids: lake.write({"id": ids})


def _delta(world):
    _, url = _bucket(world)
    world.sink = f"lake_sink.DeltaSink({url!r})"
    world.stored = partial(_ids_in, DeltaLake(world.folder, url))


def _write_iceberg(world, lake, uri):
    assert lake.rows() == []  # This creates a SQL catalog's tables before the job can race for it.
    world.sink = f"lake_sink.IcebergSink({lake.settings | {'uri': uri}!r}, table={lake.name!r})"
    world.stored = partial(_ids_in, lake)


def _read_iceberg(world, lake, uri):
    lake.create(pyarrow.schema({"id": "int64"}))
    world.source = f"connectors.IcebergInput({lake.settings | {'uri': uri}!r}, table={lake.name!r})"
    world.send = lambda ids: lake.append({"id": ids})


def _iceberg_files(world, use=_write_iceberg):
    server, url = _bucket(world)
    login = {
        f"s3.{name.replace('_', '-')}": value for name, value in server.storage_options.items()
    }
    lake = IcebergLake(world.folder, url, **login)
    use(world, lake, lake.settings["uri"])


def _iceberg_catalog(world, uri, use=_write_iceberg):
    lake = IcebergLake(world.folder)
    lake.settings["uri"] = uri
    use(world, lake, _through_proxy(world, uri))


def _sql_catalog(world, use=_write_iceberg):
    address = world.fixture("postgresql_url").partition("://")[2]
    _iceberg_catalog(world, f"postgresql+psycopg://{address}", use)


def _rest_catalog(world):
    servers = ExitStack()
    world.request.addfinalizer(servers.close)
    _iceberg_catalog(world, servers.enter_context(rest_catalog(world.folder)))


ROWS = {
    "s3-input": _bucket_input,
    "s3-sink": _bucket_sink,
    "s3-log": _bucket_log,
    "s3-delta-input": _delta_input,
    "s3-delta": _delta,
    "s3-iceberg": _iceberg_files,
    "postgresql-iceberg": _sql_catalog,
    "rest-iceberg": _rest_catalog,
    "s3-iceberg-input": partial(_iceberg_files, use=_read_iceberg),
    "postgresql-iceberg-input": partial(_sql_catalog, use=_read_iceberg),
    "hdfs-input": _hdfs_input,
    "hdfs-log": _hdfs_log,
}
