"""The files of the protocol, each with the beginnings of the paths of its nearest tests."""

_SEARCH = "tests/windowed/search/"
_LOG = ("tests/windowlog/test_", "tests/windowlog/storage/test_local", _SEARCH)
_LOOP = ("tests/windowed/engine/", "tests/windowed/recovery/", _SEARCH)
_SQL = ("tests/jdbc_sink/test_",)
_MANIFESTS = ("tests/file_sink/test_", "tests/file_sink/rollups/", _SEARCH)
_GUARD = ("tests/windowed_addons/ownership/", "tests/windowed_copy/ownership/")

PROTOCOL = {
    "windowlog/log.py": _LOG,
    "windowlog/records.py": _LOG,
    "windowlog/storage/local.py": _LOG,
    "windowed/engine/loop.py": _LOOP,
    "windowed/engine/planning.py": _LOOP,
    "windowed/engine/reading.py": _LOOP,
    "windowed/recovery/table.py": _LOOP,
    "windowed/recovery/facts.py": _LOOP,
    "jdbc_sink/ledgers/ledger.py": _SQL,
    "jdbc_sink/transaction.py": _SQL,
    "jdbc_sink/runs/run.py": _SQL,
    "file_sink/manifests.py": _MANIFESTS,
    "windowed_base/model/guard.py": _GUARD,
    "windowed_addons/ownership/rulings.py": _GUARD,
    "windowed_base/contracts/claims.py": _GUARD,
    "windowed_base/contracts/targets.py": _GUARD,
    "jdbc_sink/ownership/owners.py": _GUARD,
    "file_sink/ownership/owners.py": _GUARD,
}
