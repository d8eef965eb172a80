"""The import paths that released manuals and samples show still lead to the kit's own objects."""

import importlib
import inspect

import pytest

from windowed_base.packages import PACKAGES

# Never remove a line.
RELEASED = {
    "connectors.files.formats": "Format",
    "connectors.table.databases.generic": "Generic",
    "jdbc_sink.databases.base": "Database",
    "windowed.monitoring": "JsonLinesListener PrometheusListener",
    "windowed.wording": "sized",
    "windowlog.access.buckets.object_store": "ObjectPlace is_object_url",
    "windowlog.access.engines": "make_engine",
    "windowlog.access.local_paths": "expand_table_path",
    "windowlog.access.object_store": "ObjectPlace is_object_url",
    "windowlog.access.servers": "server_engine server_url",
    "windowlog.access.sql.databases.types": "Types",
    "windowlog.access.sql.servers": "server_engine server_url",
    "windowlog.codec": "decode digest encode",
    "windowlog.contracts": "Input ReadsFiles Sink StartsOver has_ability",
    "windowlog.declarations": "Call CopyRequest Frames SourceDeclaration TargetDeclaration",
    "windowlog.errors": "BadArgument CommitUnknown Fenced KitError NotHeld SourceChanged",
    "windowlog.retry": "RetryPolicy",
    "windowlog.storage": "DatabaseStorage HdfsStorage ObjectStorage",
    "windowlog.values": "Bounds Part Plan Seek",
    "windowlog.window": "Window",
    "windowlog.wiring": "Held InputIdentity SinkIdentity TargetState",
}


@pytest.mark.parametrize("path", RELEASED)
def test_a_released_path_gives_the_objects_that_the_kit_uses(path):
    for name in RELEASED[path].split():
        offered = getattr(importlib.import_module(path), name)
        home = inspect.getmodule(offered)
        assert home.__name__.partition(".")[0] in PACKAGES
        assert getattr(home, offered.__name__) is offered
