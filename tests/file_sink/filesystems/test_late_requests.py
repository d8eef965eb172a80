"""A bucket may carry out a request after the driver has given up waiting for its answer."""

import pytest

from tests.file_sink.outputs import OnS3
from tests.file_sink.world import SCHEMA
from windowed import Pipeline, RetryPolicy
from windowed.testing import RowsInput
from windowed_base.messages.errors import NotHeld, StorageFailed
from windowlog import WindowLog
from windowlog.storage import MemoryStorage

ROWS = [("a", 1), ("b", 2)]


def test_a_manifest_that_arrives_after_its_commit_has_failed_still_has_its_files(tmp_path, on_s3):
    out = OnS3(tmp_path, on_s3)
    log = MemoryStorage()
    delayed = []

    def delay_the_commit(name, request):
        if name.startswith("create") and name.endswith("manifests 000000000001.json"):
            delayed.append(request)
            raise StorageFailed(where=out.path, reason="the request timed out", remedy="")
        return request()

    def run(moment=None):
        Pipeline(
            "files",
            inputs={"rows": RowsInput([ROWS], schema=SCHEMA)},
            transform=lambda rows: rows,
            sinks={"out": out.sink(moment)},
            log=WindowLog(log),
            retry=RetryPolicy(window_attempts=1, run_attempts=1),
        ).run(None, progress=False)

    with pytest.raises(NotHeld, match="the request timed out"):
        run(delay_the_commit)
    [create_manifest] = delayed
    create_manifest()
    run()
    assert out.rows() == ROWS
    assert out.leftovers() == []
