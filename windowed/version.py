"""The kit's version, and those of its dependencies for bug reports."""

import platform
from contextlib import suppress
from importlib import metadata

# setup.cfg reads this line.
__version__ = "0.10.0"

_PACKAGES = """
    pyspark pyspark-client databricks-connect pyarrow numpy pandas SQLAlchemy duckdb
    psycopg psycopg2 psycopg2-binary pgpq PyMySQL kafka-python confluent-kafka
    fastavro pika hdfs obstore deltalake pyiceberg prometheus-client
"""


def report() -> str:
    """List the kit, Python and each installed client. None is imported, since it may be broken."""
    lines = [
        f"windowed-connectors {__version__}",
        f"Python {platform.python_version()} on {platform.system()} {platform.machine()}",
    ]
    for name in _PACKAGES.split():
        with suppress(metadata.PackageNotFoundError):
            lines.append(f"{name} {metadata.version(name)}")
    return "\n".join(lines)
