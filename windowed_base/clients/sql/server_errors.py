"""What an error of PostgreSQL, MySQL or MariaDB means: whether to retry, and what to do."""

from __future__ import annotations

import re
from dataclasses import dataclass

from windowed_base.messages.errors import Outage


class PasswordUnavailable(ConnectionError):
    """The user's password function failed."""


@dataclass(frozen=True)
class Trouble:
    """A kind of failure.

    Attributes:
        transient: It may pass without anybody's help.
        remedy: What the user should do, in full sentences.
        lock: The server has already waited for another session's lock.
        outage: It is a mistake at a run's start, but an outage once the run has worked.
    """

    transient: bool
    remedy: str
    lock: bool = False
    outage: Outage | None = None


# The reason for a wait inside a statement, which has no error yet.
STILL_RUNNING = "a statement is running, or queued behind a lock"
UNREACHABLE = Trouble(True, "Check the host and the port, and that the server is running.")
READ_ONLY = Trouble(
    True,
    "The server is read-only, as a replica is. Point the URL at the primary, or list all hosts.",
    outage=Outage.MISSING,
)
CROWDED = Trouble(True, "Close other connections, or raise the server's limit on connections.")
FULL = Trouble(True, "Free disk space or memory on the server.")
DISK = Trouble(True, "Check the server's disks and its error messages.")
OLD_SNAPSHOT = Trouble(True, "If this repeats, raise the server's old_snapshot_threshold.")
CONFLICT = Trouble(
    True, "Another transaction changed the same rows. If this repeats, find the other writer."
)
_HOLDER = "The lock's holder may be a paused driver, whose session can safely be ended."
LOCKED_POSTGRESQL = Trouble(
    True,
    f"{_HOLDER} Find it with SELECT pid, state, application_name, client_addr FROM pg_stat_activity"
    " WHERE xact_start IS NOT NULL AND backend_type = 'client backend' ORDER BY xact_start, and"
    " end it with SELECT pg_terminate_backend(PID).",
    lock=True,
)
LOCKED_MYSQL = Trouble(
    True,
    f"{_HOLDER} Find it with SELECT trx_mysql_thread_id, trx_started FROM"
    " information_schema.innodb_trx ORDER BY trx_started, and end it with KILL ID.",
    lock=True,
)
_RAISE_LIMIT = "Raise this user's time limit where it is set, for example with: {}."
# The time limits, by PostgreSQL's SQLSTATE or MySQL's error number.
TOO_SLOW = {
    code: Trouble(True, _RAISE_LIMIT.format(statement))
    for code, statement in (
        ("57014", "ALTER ROLE NAME SET statement_timeout = '1h'"),
        ("25P03", "ALTER ROLE NAME SET idle_in_transaction_session_timeout = '1h'"),
        ("25P04", "ALTER ROLE NAME SET transaction_timeout = '1h'"),
        (1969, "ALTER USER NAME WITH MAX_STATEMENT_TIME 3600"),
        (3024, "SET PERSIST max_execution_time = 3600000"),
    )
}
KILLED = Trouble(True, "Find the person or the tool that ends long statements with KILL QUERY.")
NO_PASSWORD = Trouble(True, "Check the password function and the service that it asks.")
LOGIN = Trouble(
    False,
    "Check the user and the password, and that the server admits this user from this host.",
    outage=Outage.LOGIN,
)
PASSWORD_MISSING = Trouble(
    False,
    "No password was sent. Put it in the URL, or set PGPASSWORD (PostgreSQL) or MYSQL_PWD (MySQL,"
    " MariaDB). A sink's password= does not apply to the log, which needs"
    " log=DatabaseStorage(url, password=…).",
    outage=Outage.LOGIN,
)
NO_DATABASE = Trouble(
    False, "Check the database's name in the URL, or create the database.", outage=Outage.MISSING
)
NO_SCHEMA = Trouble(False, "Create the schema and grant this user USAGE on it, or name another.")
RIGHTS = Trouble(
    False, "Grant this user the missing right; docs/connectors/databases.md lists the rights."
)
TEMPORARY_RIGHT = Trouble(False, "Grant this user CREATE TEMPORARY TABLES on the database.")
TLS = Trouble(
    False,
    "Check that the server offers TLS, that its certificate names this host, and that the URL names"
    " the CA file (sslrootcert= for PostgreSQL, ssl_ca= for MySQL and MariaDB).",
)
POOLER = Trouble(
    False,
    "A pooler such as pgbouncer keeps no session state. Name the schema in the tables' names"
    " instead of the URL, and give your own engine connect_args={'prepare_threshold': None}.",
)
OPTION = Trouble(False, "Correct that option in the URL.")

_DATABASE_DENIED = 1044
# Each trouble with PostgreSQL's SQLSTATEs or their classes, and MySQL's error numbers.
_CODES: tuple[tuple[Trouble, tuple[str, ...], tuple[int, ...]], ...] = (
    (UNREACHABLE, ("08", "57P"), (0, 1047, 1053, 1158, 1159, 1160, 1161, 1927, 4031)),
    (UNREACHABLE, ("40003",), (1152, 1154, 1156, 1184, 2002, 2003, 2005, 2006, 2013, 2055)),
    (READ_ONLY, ("25006",), (1290, 1792, 1836)),
    (CROWDED, ("53300",), (1040, 1135, 1203, 1226)),
    (FULL, ("53",), (1021, 1037, 1041, 1114)),
    (DISK, ("58030",), ()),
    (OLD_SNAPSHOT, ("72000",), ()),
    (CONFLICT, ("40001", "40P01"), (1020, 1213, 1412, 3101)),
    (LOCKED_POSTGRESQL, ("55P03",), ()),
    (LOCKED_MYSQL, (), (1205,)),
    *((TOO_SLOW[state], (state,), ()) for state in ("57014", "25P03", "25P04")),
    *((TOO_SLOW[number], (), (number,)) for number in (1969, 3024)),
    (KILLED, (), (1317,)),
    (LOGIN, ("28",), (1045, 1129, 1130, 1698, 1820, 1862, 3118, 4151)),
    (NO_DATABASE, ("3D000",), (1046, 1049)),
    (NO_SCHEMA, ("3F000",), ()),
    (RIGHTS, ("42501",), (_DATABASE_DENIED, 1142, 1143, 1227, 1370)),
    (TLS, (), (2026, 3159)),
    (POOLER, ("26000", "42P05"), ()),
)
# libpq reports no SQLSTATE for a failed connection, and PyMySQL one number for all of them.
_WORDS = (
    (LOGIN, "authentication failed|no password supplied|pg_hba|not permitted to log|no such user"),
    (LOGIN, 'role ".*" does not exist|init_connect command failed'),
    (NO_DATABASE, 'database ".*" does not exist|no such database'),
    (RIGHTS, "permission denied for"),
    (TLS, "certificate|does not support SSL|private key|channel binding"),
    (POOLER, "unsupported startup parameter"),
    (OPTION, r"invalid .*(value|option|argument)|unrecognized configuration"),
    (READ_ONLY, "read-only|hot standby mode"),
    (CROWDED, "too many|connection slots|no more connections"),
)


def diagnose(error: BaseException) -> Trouble | None:
    """Classify a driver's error, wrapped by SQLAlchemy or not. Return None for an unknown one."""
    cause = getattr(error, "orig", None) or error
    if isinstance(cause, PasswordUnavailable):
        return NO_PASSWORD
    found = _by_code(cause)
    if found is UNREACHABLE:
        found = next((each for each, words in _WORDS if re.search(words, str(cause))), found)
    if found is LOGIN and re.search("no password supplied|using password: NO", str(cause)):
        return PASSWORD_MISSING
    # MySQL and MariaDB report this right as a denied access to the whole database.
    statement = getattr(error, "statement", None) or ""
    if found is RIGHTS and cause.args[0] == _DATABASE_DENIED and "TEMPORARY TABLE" in statement:
        return TEMPORARY_RIGHT
    if found is None and getattr(error, "connection_invalidated", False):
        return UNREACHABLE
    return found


def outage_of_unknown(error: BaseException) -> Outage | None:
    """Classify an error that `diagnose` does not know, such as one of another driver.

    An error without a statement is one of connecting. It could be a refused login.
    """
    return Outage.LOGIN if getattr(error, "statement", "") is None else None


def _by_code(error: BaseException) -> Trouble | None:
    driver = type(error).__module__.partition(".")[0]
    if driver in ("pymysql", "MySQLdb") and error.args:
        return next((each for each, _, numbers in _CODES if error.args[0] in numbers), None)
    if driver not in ("psycopg", "psycopg2"):
        return None
    if state := getattr(error, "sqlstate", None) or getattr(error, "pgcode", None):
        return next((each for each, states, _ in _CODES if state.startswith(states)), None)
    is_operational = any(kind.__name__ == "OperationalError" for kind in type(error).__mro__)
    return UNREACHABLE if is_operational else None
