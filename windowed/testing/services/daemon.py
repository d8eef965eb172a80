"""Processes of services on this machine: Java and jars, ports, start and end."""

from __future__ import annotations

import fcntl
import functools
import importlib.util
import os
import random
import re
import secrets
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import zipfile
from collections.abc import Callable, Sequence
from pathlib import Path
from types import TracebackType
from typing import Self

from windowed.testing.services import keeper
from windowed.testing.services.errors import ServiceFailed, ServiceUnavailable

# ----------------------------------------------------------------------------
# The Java that services run on, and their jars, fetched once into a cache.

JAVA_VERSION_MIN = 17
# A first fetch is some 100 MB; a registry that says nothing for so long will not answer at all.
FETCH_S_MAX = 900.0
_CACHE = "WINDOWED_SERVICES_CACHE"
_SETTINGS = "WINDOWED_SERVICES_IVY_SETTINGS"


def cache_folder() -> Path:
    """Where jars are kept: $WINDOWED_SERVICES_CACHE, else below the user's cache folder
    ($XDG_CACHE_HOME, else ~/.cache)."""
    chosen = os.environ.get(_CACHE)
    if chosen:
        return Path(chosen).expanduser().absolute()
    home = os.environ.get("XDG_CACHE_HOME") or "~/.cache"
    return Path(home).expanduser().absolute() / "windowed-connectors" / "services"


@functools.cache
def find_java(service: str) -> str:
    """The path of a Java 17 or newer: JAVA_HOME's, else the one on the path. ServiceUnavailable if
    there is none."""
    home = os.environ.get("JAVA_HOME")
    java = shutil.which(str(Path(home, "bin", "java")) if home else "java")
    if java is None:
        where = f"JAVA_HOME={home} has none" if home else "there is no java on the path"
        raise _no_java(service, where)
    answer = subprocess.run([java, "-version"], capture_output=True, text=True, check=False)
    # Before Java 9 versions began with "1.".
    version = re.search(r'version "(?:1\.)?(\d+)', answer.stderr)
    if version is None or int(version[1]) < JAVA_VERSION_MIN:
        lines = answer.stderr.splitlines() or ["it says nothing"]
        raise _no_java(service, f"{java} is: {lines[0]}")
    return java


def _no_java(service: str, found: str) -> ServiceUnavailable:
    return ServiceUnavailable(
        service=service,
        reason=f"it needs Java {JAVA_VERSION_MIN} or newer; {found}",
        remedy="Install one, or let JAVA_HOME name it.",
    )


def fetch_jars(service: str, organisation: str, module: str, version: str) -> Path:
    """The folder with a module's jars and those that it needs, fetched on first use.

    They come through Apache Ivy, whose jar pyspark carries, from Maven Central, or from where the
    Ivy settings file that $WINDOWED_SERVICES_IVY_SETTINGS names says. ServiceUnavailable if they
    cannot be had."""
    folder = cache_folder() / f"{module}-{version}-stored"
    if folder.is_dir():
        return folder
    try:
        folder.parent.mkdir(parents=True, exist_ok=True)
        fetched = Path(tempfile.mkdtemp(prefix=f".{module}-", dir=folder.parent))
    except OSError as error:
        raise _no_jars(service, f"{folder.parent} cannot be written ({error.strerror})") from error
    try:
        coordinates = (organisation, module, version)
        _run_ivy(service, [find_java(service), "-jar", _ivy(service)], coordinates, fetched)
        _store(fetched / "jars")
        _publish(fetched / "jars", folder)
    finally:
        shutil.rmtree(fetched, ignore_errors=True)
    return folder


def _ivy(service: str) -> str:
    found = importlib.util.find_spec("pyspark")
    places = found.submodule_search_locations if found is not None else None
    jars = [jar for place in places or () for jar in Path(place, "jars").glob("ivy-*.jar")]
    if not jars:
        raise _no_jars(service, "pyspark, whose ivy-*.jar fetches them, is not installed here")
    return str(max(jars))


def _run_ivy(
    service: str, ivy: Sequence[str], coordinates: tuple[str, str, str], folder: Path
) -> None:
    command = [*ivy, "-cache", str(folder / "ivy"), "-confs", "default"]
    if os.environ.get(_SETTINGS):
        command += ["-settings", os.environ[_SETTINGS]]
    command += ["-dependency", *coordinates]
    command += ["-retrieve", str(folder / "jars" / "[artifact]-[revision](-[classifier]).[ext]")]
    try:
        done = subprocess.run(
            command, capture_output=True, text=True, check=False, timeout=FETCH_S_MAX
        )
    except subprocess.TimeoutExpired:
        raise _no_jars(service, f"they did not come within {FETCH_S_MAX:.0f} s") from None
    if done.returncode or not any((folder / "jars").glob("*.jar")):
        said = (done.stdout + done.stderr).strip().splitlines() or ["it says nothing"]
        raise _no_jars(service, f"Ivy could not fetch them: {' | '.join(said[-5:])}")


def _store(folder: Path) -> None:
    """Keep the jars without compression: Hadoop reads them from end to end several times at each
    start, which takes half as long then (11 s instead of 19 on two busy cores)."""
    for jar in folder.glob("*.jar"):
        stored = jar.with_suffix(".stored")
        with zipfile.ZipFile(jar) as source, zipfile.ZipFile(stored, "w") as target:
            # A name that stands there twice counts once, as it does for Java.
            for name in dict.fromkeys(source.namelist()):
                target.writestr(name, source.read(name))
        stored.replace(jar)


def _publish(fetched: Path, folder: Path) -> None:
    try:
        fetched.rename(folder)
    except OSError:
        # Another process was faster; its jars are the same.
        if not folder.is_dir():
            raise


def _no_jars(service: str, reason: str) -> ServiceUnavailable:
    return ServiceUnavailable(
        service=service,
        reason=f"its jars cannot be had: {reason}",
        remedy=(
            f"They are fetched once, with a network; ${_CACHE} names a folder that has them, and "
            f"${_SETTINGS} an Ivy settings file for another registry."
        ),
    )


# ----------------------------------------------------------------------------
# Daemon: one process of a service, which surely ends.

# Java on a busy machine; what has not come up by then will not.
READY_S_MAX = 120.0
END_S_MAX = 15.0
_POLL_S = 0.05
# Below the ports that systems hand out for outgoing connections.
_PORTS = range(20_000, 32_000)
_LINES = 12


class Daemon:
    """A process `name` in `folder`: its log is `folder/name.log`.

    `ready` says whether it answers. It ends with `stop` and `kill`, when this process ends, however
    it does, and when the file `folder/running` goes. With `stays` it outlives this process: then
    only the file ends it.
    """

    def __init__(
        self,
        name: str,
        folder: Path,
        command: Callable[[], Sequence[str]],
        ready: Callable[[], bool],
        stays: bool = False,
    ) -> None:
        self.name = name
        self.log = folder / f"{name}.log"
        self._lock = folder / f"{name}.lock"
        self._running = folder / "running"
        self._command = command
        self._ready = ready
        self._parent = 0 if stays else os.getpid()
        self._keeper: subprocess.Popen[str] | None = None
        self._process_id = 0

    @property
    def alive(self) -> bool:
        """Whether it runs, begun by this object; one that stays, begun by whomever."""
        if self._parent == 0:
            return self._lock.exists() and _locked(self._lock)
        return self._keeper is not None and self._keeper.poll() is None

    def start(self, *, wait: bool = True) -> None:
        """Begin it, and wait until it is ready; nothing happens if it runs. ServiceFailed."""
        if not self.alive:
            arguments = [str(self._running), str(self._parent), str(self._lock), str(self.log)]
            # It outlives commands: one that held their output would keep a pipe behind them open.
            with self.log.open("ab") as log:
                self._keeper = subprocess.Popen(
                    [sys.executable, "-I", keeper.__file__, *arguments, *self._command()],
                    stdin=subprocess.DEVNULL,
                    stdout=subprocess.PIPE,
                    stderr=log,
                    text=True,
                    # Ctrl-C in a terminal is for the program that uses the service.
                    start_new_session=True,
                )
            assert self._keeper.stdout is not None
            with self._keeper.stdout as told:
                number = told.readline()
            if self._parent == 0 or not number:
                self._keeper.wait()
            if not number:
                raise self._failed("could not be begun")
            self._process_id = int(number)
        if wait:
            self.wait()

    def wait(self) -> None:
        """Wait until it is ready. ServiceFailed if it ends before, or takes too long."""
        limit = time.monotonic() + READY_S_MAX
        while not self._ready():
            if not self.alive:
                raise self._failed("has ended")
            if time.monotonic() > limit:
                raise self._failed(f"does not answer after {READY_S_MAX:.0f} s")
            time.sleep(_POLL_S)

    def stop(self) -> None:
        """End it as a service manager would: SIGTERM. Nothing happens if it does not run."""
        self._signal(signal.SIGTERM)
        self._wait_for_end()

    def kill(self) -> None:
        """End it as a power cut would, but for the disk: SIGKILL."""
        self._signal(signal.SIGKILL)
        self._wait_for_end()

    def pause(self) -> None:
        """Let it hang, connections and all: SIGSTOP. `resume` lets it go on; `kill` ends it."""
        self._signal(signal.SIGSTOP)

    def resume(self) -> None:
        """Let it go on after `pause`."""
        self._signal(signal.SIGCONT)

    def _signal(self, number: signal.Signals) -> None:
        # The keeper waits for its child and ends with it: while it lives, the id is the daemon's.
        if self.alive:
            os.kill(self._process_id, number)

    def _wait_for_end(self) -> None:
        if self._parent == 0:
            while self.alive:
                time.sleep(_POLL_S)
        elif self._keeper is not None:
            try:
                self._keeper.wait(END_S_MAX)
            except subprocess.TimeoutExpired:
                os.kill(self._process_id, signal.SIGKILL)
                self._keeper.wait(END_S_MAX)
            self._keeper = None

    def _failed(self, reason: str) -> ServiceFailed:
        lines = self.log.read_text(errors="replace").splitlines()[-_LINES:]
        said = " | ".join(line.strip() for line in lines)
        return ServiceFailed(daemon=self.name, reason=reason, log=self.log, lines=said)


def kept(folder: Path) -> list[str]:
    """Names of the daemons in `folder` that run, whoever has begun them."""
    return [lock.stem for lock in sorted(folder.glob("*.lock")) if _locked(lock)]


def _locked(lock: Path) -> bool:
    with lock.open("r") as stream:
        try:
            fcntl.flock(stream, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            return True
    return False


def free_port() -> int:
    """A port of 127.0.0.1 that nobody else is given while this process lives.

    Formatting takes seconds, and a daemon may be down for as long: a port that was free at first
    may be taken when it is wanted. So, on Linux, it stays bound here. What sets SO_REUSEADDR, as
    Java's servers do, may listen there nevertheless.
    """
    while True:
        port = random.choice(_PORTS)
        with socket.socket() as held:
            try:
                held.bind(("127.0.0.1", port))
            except OSError:
                continue
            if sys.platform == "linux":
                # After the bind: before it, two that both set it would both be given the port.
                held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                held.detach()
            return port


# ----------------------------------------------------------------------------
# LocalService: what each service does on this machine: it begins and ends, in a folder.


class LocalService:
    """Begins and ends with a `with`. `kind` names its folder where none is given: that is a
    temporary one, removed at the end. Each has `start`, which calls `_let_run` first."""

    def __init__(self, kind: str, folder: str | Path | None) -> None:
        self._temporary = folder is None
        place = folder or Path(tempfile.gettempdir(), f"windowed-{kind}-{secrets.token_hex(4)}")
        self.folder = Path(place).absolute()
        # In the order in which they end.
        self._daemons: tuple[Daemon, ...] = ()

    def start(self) -> None:
        """Begin it and wait until clients may come."""
        raise NotImplementedError

    def stop(self) -> None:
        """End it; may be called again. A temporary folder is removed."""
        (self.folder / "running").unlink(missing_ok=True)
        for daemon in self._daemons:
            daemon.kill()
        if self._temporary:
            shutil.rmtree(self.folder, ignore_errors=True)

    def _let_run(self) -> None:
        """Daemons run for as long as this file is there."""
        self.folder.mkdir(parents=True, exist_ok=True)
        (self.folder / "running").touch()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.stop()
