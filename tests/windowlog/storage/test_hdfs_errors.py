"""What an outcome of WebHDFS is called, and what a person is told to do."""

from __future__ import annotations

import pytest

from windowed_base.clients.hdfs.webhdfs import Refusal, Unanswered, Unavailable
from windowed_base.messages.errors import KitError, StorageFailed, StorageUnsuitable
from windowlog.storage.hdfs import explain_hdfs_error


@pytest.mark.parametrize(
    ("outcome", "kind", "remedy"),
    [
        (Refusal("AccessControlException", "x"), StorageUnsuitable, "-chown"),
        (Refusal("AccessControlException", "/p (is not a directory)"), StorageUnsuitable, "a file"),
        (Refusal("ParentNotDirectoryException", "x"), StorageUnsuitable, "is a file, not a folder"),
        (Refusal("InvalidToken", "token is expired"), StorageUnsuitable, "fresh ?delegation="),
        (Refusal("HTTP 401", "x"), StorageUnsuitable, "kinit"),
        (
            Refusal("InvalidPathException", "x"),
            StorageUnsuitable,
            "does not accept this user, folder or record",
        ),
        (
            Refusal("RemoteException", "The maximum path component name limit of x is exceeded"),
            StorageUnsuitable,
            "does not accept this user, folder or record",
        ),
        (Refusal("SSL", "x"), StorageUnsuitable, "?ca_file="),
        (
            # As Python says it where https meets the port for Spark, which hangs up.
            Unanswered("the connection to nn broke ([SSL: UNEXPECTED_EOF_WHILE_READING] EOF)"),
            StorageFailed,
            "is the web port of a name node",
        ),
        (Refusal("IPC port", "x"), StorageUnsuitable, "dfs.namenode.http-address"),
        (
            Unavailable("nn cannot be reached (its host name cannot be resolved)"),
            StorageFailed,
            "getent hosts",
        ),
        (
            Unanswered("nn sent an HTTP 404 that is not a WebHDFS response"),
            StorageFailed,
            "is the web port of a name node",
        ),
        (Refusal("SSL file", "x"), StorageUnsuitable, "(PEM)"),
        (Refusal("SSL name", "x"), StorageUnsuitable, "name that is in the certificate"),
        (Refusal("SSL scheme", "x"), StorageUnsuitable, "swebhdfs:// is https"),
        (Refusal("SSL time", "x"), StorageUnsuitable, "certificate renewed"),
        (Refusal("NSQuotaExceededException", "x"), StorageFailed, "-setQuota"),
        (Refusal("QuotaByStorageTypeExceededException", "x"), StorageFailed, "-setQuota"),
        (Refusal("SomethingNewException", "x"), StorageFailed, "-report"),
        (Unavailable("nn: Name node is in safe mode."), StorageFailed, "-safemode get"),
        (Unavailable("x"), StorageFailed, "-report"),
        (Unanswered("x"), StorageFailed, "-report"),
    ],
)
def test_an_outcome_is_explained(outcome: Exception, kind: type[KitError], remedy: str) -> None:
    """Whether waiting helps, and what does; with where and what was being done."""
    error = explain_hdfs_error(outcome, "webhdfs://nn/x", "creating 1.json")
    assert type(error) is kind
    assert remedy in str(error)
    assert "webhdfs://nn/x" in str(error)
    assert f"creating 1.json failed ({outcome})" in str(error)
