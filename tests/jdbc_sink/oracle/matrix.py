"""Values, column types, and Spark's own JDBC writer."""

from contextlib import contextmanager
from urllib.parse import urlsplit

from jdbc_sink.writing.spark_zones import _jvm_zones
from tests.servers import connect, run
from windowed.testing.services.daemon import fetch_jars

DRIVERS = {
    "postgresql": ("org.postgresql.Driver", "org.postgresql", "postgresql", "42.7.7"),
    "mysql": ("com.mysql.cj.jdbc.Driver", "com.mysql", "mysql-connector-j", "8.4.0"),
    "mariadb": ("org.mariadb.jdbc.Driver", "org.mariadb.jdbc", "mariadb-java-client", "3.5.3"),
}
NUMBERS = [
    *("true", "5Y", "70000", "9007199254740993L", "float(19.99)", "float(123456.78)"),
    *("0.1D + 0.2D", "2.5D", "-1.005D", "2.675D - 4e-16D", "1D / 3", "5D", "1e20D", "1.5e-7D"),
    *("double('-0.0')", "double('NaN')", "1.50BD", "-2.5BD", "3.335333BD", "'5'", "' 19.995'"),
]
TIMES = [
    "date'2026-07-01'",
    "timestamp'2026-07-01 22:30:00Z'",
    "timestamp'2026-01-31 22:59:59.9996Z'",
    "timestamp'1999-07-01 10:00:00.5Z'",
    "timestamp'2026-10-25 01:30:00Z'",
    "timestamp'2050-07-01 10:00:00Z'",
    "timestamp'1880-07-01 10:00:00Z'",
    "timestamp_ntz'2026-07-01 12:00:00.123456'",
    "timestamp_ntz'2026-03-29 02:30:00'",
    "timestamp_ntz'2026-10-25 02:30:00'",
    *("'2026-07-01'", "'2026-07-01 12:00:00.6'", "'2026-07-01T12:00:00+05:00'", "'12:30:00'"),
]
TEXTS = ["'ab   '", "'AB'", "'b,ab'", "'true'", "'abcdef'", "X'6162'", "20260701", "1"]
_NUMBERS = ["smallint", "bigint", "decimal(12,2)", "decimal(38,18)", "double precision", "boolean"]
_TEXTS = ["text", "char(5)", "varchar(3)"]
# For each server, the columns that the numbers, the times and the texts are written to.
COLUMNS = {
    "postgresql": (
        [*_NUMBERS, "real", "numeric", "money", "text"],
        ["date", "timestamp", "timestamp(0)", "timestamptz", "timestamptz(3)", "time(0)", "text"],
        [*_TEXTS, "bytea", "boolean", "date", "jsonb"],
    ),
    "mysql": (
        [*_NUMBERS, "float", "double(10,2)", "int unsigned", "text"],
        ["date", "datetime(6)", "datetime", "timestamp(3) NULL", "time", "text"],
        [*_TEXTS, "blob", "binary(4)", "enum('ab','b')", "set('ab','b')", "date", "json", "bit(1)"],
    ),
}


def pairs(server):
    """Return each (Spark expression, column type) of the matrix."""
    columns = COLUMNS["postgresql" if server == "postgresql" else "mysql"]
    return [
        (value, kind)
        for values, kinds in zip((NUMBERS, TIMES, TEXTS), columns, strict=True)
        for value in values
        for kind in kinds
    ]


@contextmanager
def session_in(spark, zone):
    """Move the session to this zone. Spark's writer follows the JVM, so that moves too."""
    zones = spark._jvm.java.util.TimeZone
    before, setting = zones.getDefault(), "spark.sql.session.timeZone"
    set_before = spark.conf.get(setting)
    spark.conf.set(setting, zone)
    zones.setDefault(zones.getTimeZone(zone))
    _jvm_zones.clear()
    try:
        yield spark
    finally:
        zones.setDefault(before)
        _jvm_zones.clear()
        spark.conf.set(setting, set_before)


class Server:
    """A database with tables that have one column for each pair."""

    def __init__(self, spark, url, cleanup):
        self.spark, self.url = spark, url
        self.connection = cleanup.enter_context(connect(url))
        version = self.ask("SELECT version()")[0][0].lower()
        self.name = next((name for name in DRIVERS if name in version), "mysql")
        _, *module = DRIVERS[self.name]
        for jar in fetch_jars("The JDBC driver", *module).glob(f"{module[1]}-*.jar"):
            spark.sql(f"ADD JAR '{jar}'")

    def ask(self, statement):
        return run(self.connection, statement)

    def create(self, table, pairs):
        columns = ", ".join(f"c{number} {kind}" for number, (_, kind) in enumerate(pairs))
        self.ask(f"DROP TABLE IF EXISTS {table}")
        self.ask(f"CREATE TABLE {table} ({columns})")

    def frame(self, pairs):
        values = ", ".join(f"{value} AS c{number}" for number, (value, _) in enumerate(pairs))
        return self.spark.sql(f"SELECT {values}")

    def read(self, table, pairs):
        """Return each pair's value as the server prints it."""
        text = "TEXT" if self.name == "postgresql" else "BINARY"
        columns = ", ".join(f"CAST(c{number} AS {text})" for number in range(len(pairs)))
        [row] = self.ask(f"SELECT {columns} FROM {table}")
        texts = (each.decode() if isinstance(each, bytes) else each for each in row)
        return dict(zip(pairs, texts, strict=True))

    def by_spark(self, pairs):
        """Write the pairs as one row with `df.write.jdbc`, and return what was stored."""
        self.create("by_spark", pairs)
        at = urlsplit(self.url)
        scheme, options = {
            "postgresql": ("postgresql", "stringtype=unspecified&sslmode=disable"),
            "mysql": ("mysql", "sslMode=DISABLED&allowPublicKeyRetrieval=true"),
            # Spark knows how to quote names only if the URL says mysql.
            "mariadb": ("mysql", "permitMysqlScheme"),
        }[self.name]
        login = {"driver": DRIVERS[self.name][0], "user": at.username, "password": at.password}
        address = f"jdbc:{scheme}://{at.hostname}:{at.port}{at.path}?{options}"
        self.frame(pairs).write.jdbc(address, "by_spark", "append", login)
        return self.read("by_spark", pairs)
