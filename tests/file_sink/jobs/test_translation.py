"""What a session's settings mean for the sink. Nothing here connects to a server."""

import pickle
from types import SimpleNamespace

import pytest

from file_sink.jobs.declaration import SparkFileTarget
from windowed_addons.copies.declarations.writes import NotHonoured, WriteRequest
from windowed_base.messages.errors import BadArgument

KEYS = {"fs.s3a.access.key": "id", "fs.s3a.secret.key": "hidden"}
LOGIN = {"access_key_id": "id", "secret_access_key": "hidden"}
PROVIDER = "fs.s3a.aws.credentials.provider"
ACCOUNT = "shop.dfs.core.windows.net"


def translate(path, settings=(), options=(), **request):
    jvm = SimpleNamespace(
        sessionState=lambda: SimpleNamespace(newHadoopConf=lambda: dict(settings))
    )
    spark = SimpleNamespace(conf=dict(settings), _jsparkSession=jvm)
    request = {"mode": "overwrite", "options": {"path": path, **dict(options)}, **request}
    frame = SimpleNamespace(sparkSession=spark)
    return SparkFileTarget().translate_write(WriteRequest("parquet", **request), frame)


@pytest.mark.parametrize(
    ("path", "default", "label"),
    [
        ("/a//b/../c/", "file:///", "/a/c"),
        ("file:/a%20b#c", "hdfs://nn", "/a%20b#c"),
        ("/a", "hdfs://nn:8020/", "hdfs://nn:8020/a"),
        ("hdfs:///a", "hdfs://nn", "hdfs://nn/a"),
        ("/a", "s3a://shop", "s3a://shop/a"),
        ("gs://shop/a", "hdfs://nn", "gs://shop/a"),
    ],
)
def test_a_path_is_completed_as_in_hadoop(path, default, label):
    assert translate(path, {"fs.defaultFS": default}).label == label


@pytest.mark.parametrize(
    ("path", "settings", "access"),
    [
        ("hdfs://nn:9000/a", {"dfs.namenode.http-address": "0.0.0.0:50070"}, "webhdfs://nn:50070"),
        ("hdfs://nn/a", {"dfs.namenode.http-address": "other:1"}, "webhdfs://nn:9870"),
        (
            "hdfs://prod/a",
            {
                "dfs.ha.namenodes.prod": "x, y",
                "dfs.http.policy": "HTTPS_ONLY",
                "dfs.namenode.https-address.prod.x": "one:1",
                "dfs.namenode.https-address.prod.y": "two:2",
            },
            "swebhdfs://one:1,two:2",
        ),
        (
            "s3a://shop/a",
            {**KEYS, "fs.s3a.endpoint": "other", "fs.s3a.bucket.shop.endpoint": "127.0.0.1:1"},
            {**LOGIN, "endpoint": "https://127.0.0.1:1"},
        ),
        (
            "s3a://shop/a",
            {**KEYS, "fs.s3a.endpoint": "s3.eu-west-1.amazonaws.com"},
            {**LOGIN, "region": "eu-west-1"},
        ),
        (
            "s3a://shop/a",
            {**KEYS, "fs.s3a.encryption.algorithm": "SSE-KMS", "fs.s3a.encryption.key": "k"},
            {**LOGIN, "server_side_encryption": "aws:kms", "sse_kms_key_id": "k"},
        ),
        ("s3a://shop/a", {**KEYS, PROVIDER: "a.EnvironmentVariableCredentialsProvider"}, {}),
        (
            "gs://shop/a",
            {
                "google.cloud.auth.service.account.json.keyfile": "/key.json",
                "fs.gs.auth.type": "COMPUTE_ENGINE",
            },
            {"application_credentials": "/key.json"},
        ),
        (
            f"abfss://data@{ACCOUNT}/a",
            {f"fs.azure.account.key.{ACCOUNT}": "hidden"},
            {"account_key": "hidden"},
        ),
    ],
)
def test_the_sink_gets_the_address_and_login_of_the_session(path, settings, access):
    target = pickle.loads(pickle.dumps(translate(path, settings)))
    if "hdfs" in path:
        assert target.build_sink().folders()[0] == f"{access}/a"
    else:
        assert target.arguments["storage_options"] == access
    assert "hidden" not in repr(target)


@pytest.mark.parametrize(
    ("named", "path", "arguments"),
    [
        ("retention", "/a", {"options": {"retention": "1d"}, "is_stream": True}),
        ("replaceWhere", "/a", {"options": {"REPLACEWHERE": "n = 1"}}),
        ("summary", "/a", {"settings": {"parquet.summary.metadata.level": "ALL"}}),
        ("rollup", "/a", {"sink_arguments": {"rollup": 2}}),
        ("dbfs", "/a", {"settings": {"fs.defaultFS": "dbfs:///"}}),
        ("hdfs", "hdfs:///a", {}),
        ("Legacy", "s3a://shop/a", {"settings": {"spark.sql.parquet.writeLegacyFormat": "true"}}),
    ],
)
def test_what_the_sink_lacks_is_refused_by_name(named, path, arguments):
    with pytest.raises(NotHonoured, match=named):
        translate(path, **arguments)


@pytest.mark.parametrize(
    ("path", "settings", "remedy"),
    [
        ("hdfs://nn:1/a", {}, {"storage": "webhdfs://nn:9870"}),
        ("s3a://shop/a", {PROVIDER: "a.AssumedRoleCredentialProvider"}, {"storage_options": LOGIN}),
        ("s3a://shop/a", {"fs.s3a.encryption.algorithm": "CSE-KMS"}, {"storage_options": LOGIN}),
    ],
)
def test_access_that_cannot_be_translated_can_be_passed(path, settings, remedy):
    with pytest.raises(NotHonoured, match=f'sink_arguments={{"{min(remedy)}"'):
        translate(path, settings)
    assert translate(path, settings, sink_arguments=remedy).arguments.items() >= remedy.items()


@pytest.mark.parametrize("option", ["partitionOverwriteMode", "maxRecordsPerFile", "compression"])
def test_a_bad_value_is_refused(option):
    with pytest.raises(BadArgument, match=option):
        translate("/a", options={option: "dinamic"})
