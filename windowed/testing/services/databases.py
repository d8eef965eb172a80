"""PostgresService and MariaDbService: real, disposable database servers on this machine."""

from __future__ import annotations

import contextlib
import functools
import importlib
import os
import secrets
import shutil
import signal
import stat
import subprocess
import tempfile
from collections.abc import Mapping
from pathlib import Path
from types import ModuleType
from typing import Any, ClassVar
from urllib.parse import urlsplit

from windowed.testing.services import keeper
from windowed.testing.services.daemon import Daemon, LocalService, free_port
from windowed.testing.services.errors import ServiceUnavailable
from windowed.testing.services.programs import find_program
from windowed_base.arguments import known_arguments

# ----------------------------------------------------------------------------
# The folder that belongs to the server

_SCRATCH = "server-scratch"


def _make_scratch(folder: Path) -> None:
    """Create the server's private folder inside `folder`.

    Under root the server runs as `nobody`, who cannot enter /root or pytest's temporary folders.
    It then gets a public temporary folder, on the same disk if possible, and `folder` gets a link.
    """
    scratch = folder / _SCRATCH
    if os.geteuid() != 0 or _is_reachable(folder):
        scratch.mkdir(mode=0o700)
    else:
        places = [*folder.parents, Path(tempfile.gettempdir()), Path("/tmp")]
        public = (p for p in places if p.stat().st_mode & stat.S_ISVTX and _is_reachable(p))
        scratch.symlink_to(tempfile.mkdtemp(prefix="windowed-server-", dir=next(public, None)))
    _give_to_server(scratch)


def delete_scratch(folder: Path) -> None:
    """Delete the data of the stopped database server in `folder`, if there is any."""
    scratch = folder / _SCRATCH
    shutil.rmtree(scratch.readlink() if scratch.is_symlink() else scratch, ignore_errors=True)
    scratch.unlink(missing_ok=True)


def _is_reachable(path: Path) -> bool:
    path = path.resolve()
    return all(step.stat().st_mode & stat.S_IXOTH for step in (path, *path.parents))


def _give_to_server(path: Path) -> None:
    if account := keeper.without_root():
        os.chown(path, account["user"], account["group"])


# ----------------------------------------------------------------------------
# What both servers share

_HOST = "127.0.0.1"
_CONNECT_S_MAX = 30


class DatabaseService(LocalService):
    """Base class of database servers: one daemon, one administrator and a random password."""

    user = "windowed"

    _TITLE: ClassVar[str]
    _SCHEME: ClassVar[str]
    _FIRST_DATABASE: ClassVar[str]
    _SERVER_PROGRAMS: ClassVar[tuple[str, ...]]
    _DRIVER: ClassVar[str]
    _DRIVER_PACKAGE: ClassVar[str]
    # The signal that shuts the server down without waiting for its clients.
    _STOP_SIGNAL: ClassVar[signal.Signals]

    def __init__(
        self,
        folder: str | Path | None = None,
        *,
        programs: str | Path | None = None,
        settings: Mapping[str, object] | None = None,
        stays: bool = False,
    ) -> None:
        name = self._TITLE.lower()
        super().__init__(name, folder)
        self._variable = f"WINDOWED_SERVICES_{name.upper()}_PROGRAMS"
        self._programs = programs or os.environ.get(self._variable)
        self.settings = dict(settings or {})
        self.port = free_port()
        self.password = secrets.token_hex(12)
        self.server = Daemon(
            name,
            self.folder,
            self._command,
            self._responds,
            stays,
            stop_signal=self._STOP_SIGNAL,
            drops_root=True,
        )
        self._daemons = (self.server,)
        self._initialized = False

    @property
    def url(self) -> str:
        """The URL of a database that always exists, with the administrator's password."""
        return self._url(self._FIRST_DATABASE)

    @property
    def data(self) -> Path:
        """The server's data folder, from `start` until `stop`."""
        return (self.folder / _SCRATCH).resolve() / "data"

    def addresses(self) -> dict[str, str]:
        """Return the environment variables that `make services` writes."""
        return {f"{self._TITLE.upper()}_URL": self.url}

    def start(self) -> None:
        """Create the data folder on first use, start the server and wait until it is ready."""
        self._driver()
        try:
            self._let_run()
            if not self._initialized:
                delete_scratch(self.folder)
                _make_scratch(self.folder)
                self._initialize()
                self._initialized = True
            self.server.start()
        except BaseException:
            self.stop()
            raise

    def stop(self) -> None:
        """Stop the server and delete its data. Safe to call twice."""
        self.server.resume()
        # A killed PostgreSQL would leave its shared memory behind.
        self.server.stop()
        delete_scratch(self.folder)
        self._initialized = False
        super().stop()

    def restart(self, *, kill: bool = False) -> None:
        """Shut the server down or kill it, and start it on the same data with `self.settings`."""
        self.server.restart(kill=kill)

    def create_database(self) -> str:
        """Create an empty database and return its URL."""
        name = f"test_{secrets.token_hex(6)}"
        self._execute(f"CREATE DATABASE {name}")
        return self._url(name)

    def drop_database(self, url: str) -> None:
        """Disconnect the clients of a database from `create_database`, and drop it."""
        name = urlsplit(url).path.removeprefix("/")
        if url != self._url(name) or not name.isidentifier():
            raise ValueError("Pass a URL that create_database() of this service returned.")
        self._drop(name)

    def _url(self, database: str) -> str:
        return f"{self._SCHEME}://{self.user}:{self.password}@{_HOST}:{self.port}/{database}"

    @functools.cached_property
    def program(self) -> Path:
        """The server's program. Raises ServiceUnavailable if it cannot be found or installed."""
        found = (self._chosen(Path(self._programs)) if self._programs else self._find()).resolve()
        if os.geteuid() == 0 and not _is_reachable(found):
            raise ServiceUnavailable(
                service=self._TITLE,
                reason=f"under root it runs as the user nobody, who may not run {found}",
                remedy="Install it in a folder that all users can read, or run as another user.",
            )
        return found

    def _chosen(self, folder: Path) -> Path:
        for name in self._SERVER_PROGRAMS:
            if found := shutil.which(name, path=folder.expanduser()):
                return Path(found)
        raise ServiceUnavailable(
            service=self._TITLE,
            reason=f"{folder} has no program named {' or '.join(self._SERVER_PROGRAMS)}",
            remedy=f"Set programs= or ${self._variable} to the folder that has it.",
        )

    def _driver(self) -> ModuleType:
        try:
            return importlib.import_module(self._DRIVER)
        except ImportError as error:
            raise ServiceUnavailable(
                service=self._TITLE,
                reason=f"its Python driver {self._DRIVER} is not installed",
                remedy=f'Run `pip install "{self._DRIVER_PACKAGE}"`.',
            ) from error

    def _execute(self, statement: str) -> list[tuple[Any, ...]]:
        with self._connect() as connection, connection.cursor() as cursor:
            cursor.execute(statement)
            return list(cursor.fetchall()) if cursor.description else []

    def _responds(self) -> bool:
        try:
            self._connect().close()
        except self._driver().OperationalError:
            return False
        return True

    def _write(self, name: str, text: str) -> Path:
        """Write a file that only the server can read, beside its data folder."""
        path = self.data.with_name(name)
        path.write_text(text)
        _give_to_server(path)
        return path

    def _set_up(self, *command: str | Path) -> None:
        """Run the program that creates the data folder."""
        log = self.folder / "setup.log"
        with log.open("wb") as output:
            status = subprocess.call(
                command,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                **keeper.without_root(),
            )
        if status:
            raise self.server.failed("could not create its data folder", log)

    def _find(self) -> Path:
        """Find or install the machine's own server program."""
        raise NotImplementedError

    def _initialize(self) -> None:
        """Create the data folder."""
        raise NotImplementedError

    def _command(self) -> list[str]:
        """Return the server's command line."""
        raise NotImplementedError

    def _connect(self) -> Any:
        """Connect as the administrator, with autocommit."""
        raise NotImplementedError

    def _drop(self, name: str) -> None:
        """Drop a database, even if it has clients."""
        raise NotImplementedError


def _options(settings: Mapping[str, object]) -> list[str]:
    return [
        f"--{name}" if value is None else f"--{name}={value}" for name, value in settings.items()
    ]


# ----------------------------------------------------------------------------
# PostgreSQL

_POSTGRESQL_FOLDERS = (
    "/usr/lib/postgresql/*/bin",
    "/usr/pgsql-*/bin",
    "/opt/homebrew/opt/postgresql*/bin",
    "/usr/local/opt/postgresql*/bin",
)


@known_arguments
class PostgresService(DatabaseService):
    """A real local PostgreSQL that starts empty and listens only on 127.0.0.1.

    Use it in a `with` block, or call `start` and `stop`, which deletes the data. `server` can be
    stopped, killed, paused and restarted without losing data or changing `url`.

    Args:
        folder: The folder for data and output. Default: a temporary one, deleted on stop.
        programs: The folder that has `postgres`. Default: $WINDOWED_SERVICES_POSTGRESQL_PROGRAMS,
            else the machine's PostgreSQL, which root installs with apt if it is missing.
        settings: Additional server settings, named as in postgresql.conf.
        stays: Keep it running after this process exits. Default: False.

    Raises:
        ServiceUnavailable: On start, if the programs or psycopg are missing.
        ServiceFailed: On start, if the server exits or does not respond.

    Example:
        >>> postgresql = PostgresService(settings={"fsync": "off"})  # `with postgresql:` starts it
        >>> postgresql.url.endswith(f"@127.0.0.1:{postgresql.port}/postgres")
        True
    """

    _TITLE = "PostgreSQL"
    _SCHEME = "postgresql"
    _FIRST_DATABASE = "postgres"
    _SERVER_PROGRAMS = ("postgres",)
    _DRIVER = "psycopg"
    _DRIVER_PACKAGE = "psycopg[binary]"
    _STOP_SIGNAL = signal.SIGINT

    def _find(self) -> Path:
        return find_program("postgres", packages=["postgresql"], folders=_POSTGRESQL_FOLDERS)

    def _initialize(self) -> None:
        options = {
            "pgdata": self.data,
            "username": self.user,
            "pwfile": self._write("password", self.password),
            "auth": "scram-sha-256",
            "encoding": "UTF8",
            "locale": "C",
        }
        self._set_up(self.program.with_name("initdb"), "--no-sync", *_options(options))

    def _command(self) -> list[str]:
        ours = {"listen_addresses": _HOST, "port": self.port, "unix_socket_directories": ""}
        return [str(self.program), "-D", str(self.data), *_options(ours | self.settings)]

    def _connect(self) -> Any:
        return self._driver().connect(self.url, autocommit=True, connect_timeout=_CONNECT_S_MAX)

    def _drop(self, name: str) -> None:
        self._execute(f"DROP DATABASE IF EXISTS {name} WITH (FORCE)")


# ----------------------------------------------------------------------------
# MariaDB and MySQL

# These packages have the programs, without a system-wide server.
_MARIADB_PACKAGES = ("mariadb-server-core", "mariadb-client-core")
_TLS_ONLY = frozenset({"require_secure_transport", "require-secure-transport"})


@known_arguments
class MariaDbService(DatabaseService):
    """A real local MariaDB or MySQL that starts empty and listens only on 127.0.0.1.

    Use it in a `with` block, or call `start` and `stop`, which deletes the data. `server` can be
    stopped, killed, paused and restarted without losing data or changing `url`.

    Args:
        folder: The folder for data and output. Default: a temporary one, deleted on stop.
        programs: The folder that has `mariadbd`, or MySQL's `mysqld`. Default:
            $WINDOWED_SERVICES_MARIADB_PROGRAMS, else the machine's MariaDB, which root installs
            with apt if it is missing.
        settings: Additional server options, named as in my.cnf. Use None for one without a value.
        stays: Keep it running after this process exits. Default: False.

    Raises:
        ServiceUnavailable: On start, if the programs or PyMySQL are missing.
        ServiceFailed: On start, if the server exits or does not respond.

    Example:
        >>> mariadb = MariaDbService(settings={"local_infile": "OFF"})  # `with mariadb:` starts it
        >>> mariadb.url.endswith(f"@127.0.0.1:{mariadb.port}/windowed")
        True
    """

    _TITLE = "MariaDB"
    _SCHEME = "mysql"
    _FIRST_DATABASE = "windowed"
    _SERVER_PROGRAMS = ("mariadbd", "mysqld")
    _DRIVER = "pymysql"
    _DRIVER_PACKAGE = "PyMySQL[rsa]"
    _STOP_SIGNAL = signal.SIGTERM

    @property
    def is_mysql(self) -> bool:
        """Whether the server is MySQL rather than MariaDB."""
        return self.program.name != "mariadbd"

    def _find(self) -> Path:
        return find_program("mariadbd", packages=_MARIADB_PACKAGES)

    def _initialize(self) -> None:
        if self.is_mysql:
            self._set_up(self.program, *self._locations(), "--initialize")
        else:
            installer = self.program.parents[1] / "bin" / "mariadb-install-db"
            self._set_up(installer, *self._locations(), "--skip-test-db", "--skip-name-resolve")

    def _locations(self) -> list[str]:
        # A starting server deletes all temporary tables in tmpdir, even those of other servers.
        ours = {
            "basedir": self.program.parents[1],
            "datadir": self.data,
            "tmpdir": self.data.parent,
        }
        return ["--no-defaults", *_options(ours)]

    def _command(self) -> list[str]:
        statements = (
            f"CREATE USER IF NOT EXISTS {self.user} IDENTIFIED BY '{self.password}';\n"
            f"GRANT ALL ON *.* TO {self.user} WITH GRANT OPTION;\n"
            f"CREATE DATABASE IF NOT EXISTS {self._FIRST_DATABASE};\n"
        )
        ours = {
            "bind_address": _HOST,
            "port": self.port,
            # Relative to the data folder, because a socket's path may have only about 100 bytes.
            "socket": "server.sock",
            "skip_name_resolve": None,
            "character_set_server": "utf8mb4",
            "init_file": self._write("start.sql", statements),
        }
        if self.is_mysql:
            # The X Plugin would listen on a fixed port of every interface.
            ours["loose_mysqlx"] = "OFF"
        return [str(self.program), *self._locations(), *_options(ours | self.settings)]

    def _connect(self) -> Any:
        return self._driver().connect(
            host=_HOST,
            port=self.port,
            user=self.user,
            password=self.password,
            autocommit=True,
            connect_timeout=_CONNECT_S_MAX,
            # Otherwise PyMySQL reads all of the system's certificates for each connection.
            ssl_disabled=_TLS_ONLY.isdisjoint(self.settings),
        )

    def _drop(self, name: str) -> None:
        clients = f"SELECT id FROM information_schema.processlist WHERE db = '{name}'"
        for (client,) in self._execute(clients):
            # The client may have left in the meantime.
            with contextlib.suppress(self._driver().OperationalError):
                self._execute(f"KILL {client}")
        self._execute(f"DROP DATABASE IF EXISTS {name}")
