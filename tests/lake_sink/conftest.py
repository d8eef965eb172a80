import pytest

from tests.lake_sink.lakes import DeltaLake, IcebergLake


@pytest.fixture
def delta(tmp_path):
    return DeltaLake(tmp_path)


@pytest.fixture
def iceberg(tmp_path):
    return IcebergLake(tmp_path)


@pytest.fixture(params=["delta", "iceberg"])
def lake(request):
    return request.getfixturevalue(request.param)


@pytest.fixture(params=["delta", "iceberg"])
def lake_on_s3(request, tmp_path, s3, on_s3):
    """The sinks find the server in the environment. Iceberg's reader is told about it."""
    if request.param == "delta":
        return DeltaLake(tmp_path, on_s3)
    settings = {f"s3.{name.replace('_', '-')}": value for name, value in s3.storage_options.items()}
    return IcebergLake(tmp_path, on_s3, **settings)
