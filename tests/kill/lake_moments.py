"""The named moments of a driver whose log and table are on S3."""

# The sinks import these only when they need them.
import obstore.store  # noqa: F401
import pyarrow.dataset  # noqa: F401
from deltalake import DeltaTable
from deltalake.table import TableMerger
from pyiceberg.catalog.sql import SqlCatalog

import windowed_addons.lakes.iceberg.catalog  # noqa: F401
from lake_sink.delta.table import Delta
from lake_sink.iceberg.table import Iceberg
from lake_sink.sink import LakeSink
from tests.kill.moments import CREATED, after, before, keep
from windowlog.storage import ObjectStorage

_LEDGER_FOLDER = "_windowed"
_DELETED = {"windows": "first plan purged", _LEDGER_FOLDER: "old ledger file deleted"}


def install(trap, archive):
    """Wrap the storage, the sink and both libraries of this process, which is about to die."""

    def passing(moment):
        return lambda *_: trap.passed(moment)

    _of_objects(trap, archive)
    after(LakeSink, "stage", passing("staged"))
    after(LakeSink, "hold", passing("after commit"))
    after(Delta, "create", passing("table created"))
    after(DeltaTable, "create_write_transaction", passing("version committed"))
    after(TableMerger, "execute", passing("version committed"))
    after(Iceberg, "create", passing("table created"))
    after(SqlCatalog, "create_table", passing("empty table created"))
    before(SqlCatalog, "commit_table", passing("manifests written"))
    after(SqlCatalog, "commit_table", passing("catalog updated"))
    write_metadata = SqlCatalog._write_metadata

    def metadata_written(*arguments, **keywords):
        write_metadata(*arguments, **keywords)
        trap.passed("metadata file written")

    SqlCatalog._write_metadata = staticmethod(metadata_written)


def _of_objects(trap, archive):
    def created(storage, name, data):
        folder = _folder(storage)
        if folder == _LEDGER_FOLDER:
            trap.passed("first ledger file written")
            trap.passed("ledger file written")
        if folder in CREATED:
            trap.passed(CREATED[folder])
        if folder == "windows":
            keep(archive, name, data)

    def deleting(storage, name):
        # A dead driver's request may have stored this plan after the check had looked.
        if _folder(storage) == "windows" and not (archive / name).exists():
            keep(archive, name, storage.read(name))

    def deleted(storage, name):
        if _folder(storage) in _DELETED:
            trap.passed(_DELETED[_folder(storage)])

    after(ObjectStorage, "create", created)
    before(ObjectStorage, "delete", deleting)
    after(ObjectStorage, "delete", deleted)


def _folder(storage):
    return storage.describe().rpartition("/")[2]
