"""Background services: started once, used by many test runs, and stopped by the user.

.services/env            NAME=value lines, one for each address
.services/hdfs/          a service's folder: data, settings, logs, `running`
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Protocol

from windowed.testing.services.daemon import END_S_MAX, running_daemons
from windowed.testing.services.databases import MariaDbService, PostgresService, delete_scratch
from windowed.testing.services.errors import ServiceFailed
from windowed.testing.services.hdfs import HdfsService
from windowed.testing.services.kafka import KafkaService
from windowed.testing.services.rabbitmq import RabbitService
from windowed.testing.services.s3 import S3Service

ENV = "env"
_POLL_S = 0.1


class Service(Protocol):
    """What this module needs from a service."""

    def start(self) -> None:
        """Start the service and wait until it is ready."""

    def addresses(self) -> Mapping[str, str]:
        """Return its addresses as environment variables."""


# Each factory takes the service's own folder.
SERVICES: dict[str, Callable[[Path], Service]] = {
    "hdfs": lambda folder: HdfsService(folder, stays=True),
    "kafka": lambda folder: KafkaService(folder, stays=True),
    "rabbitmq": lambda folder: RabbitService(folder, stays=True),
    "postgresql": lambda folder: PostgresService(folder, stays=True),
    "mariadb": lambda folder: MariaDbService(folder, stays=True),
    "s3": lambda folder: S3Service(folder, stays=True),
}


def start(folder: Path, names: Sequence[str] = ()) -> dict[str, str]:
    """Start the named services (default: all) and return the addresses of all running ones.

    Running services are left alone. If one fails to start, those before it keep running.
    """
    for name in names or SERVICES:
        if running_daemons(folder / name) and (folder / name / ENV).exists():
            continue
        stop(folder, [name])
        shutil.rmtree(folder / name, ignore_errors=True)
        (folder / name).mkdir(parents=True)
        service = SERVICES[name](folder / name)
        service.start()
        _write(folder / name / ENV, service.addresses())
        _publish_addresses(folder)
    return _read(folder / ENV)


def stop(folder: Path, names: Sequence[str] = ()) -> list[str]:
    """Stop the named services (default: all) and return those that ran. Their output is kept."""
    chosen = [name for name in names or SERVICES if running_daemons(folder / name)]
    for name in chosen:
        (folder / name / "running").unlink(missing_ok=True)
    for name in names or SERVICES:
        _wait_for_end(folder / name)
        delete_scratch(folder / name)
    _publish_addresses(folder)
    return chosen


def _publish_addresses(folder: Path) -> None:
    """Write the addresses of all running services."""
    running = [name for name in SERVICES if running_daemons(folder / name)]
    found = {k: v for name in running for k, v in _read(folder / name / ENV).items()}
    if found:
        _write(folder / ENV, found)
    else:
        (folder / ENV).unlink(missing_ok=True)


def _read(path: Path) -> dict[str, str]:
    lines = path.read_text().splitlines() if path.exists() else []
    return dict(line.split("=", 1) for line in lines)


def _write(path: Path, addresses: Mapping[str, str]) -> None:
    # The addresses include passwords and keys.
    path.touch()
    path.chmod(0o600)
    path.write_text("".join(f"{name}={value}\n" for name, value in sorted(addresses.items())))


def _wait_for_end(folder: Path) -> None:
    limit = time.monotonic() + 2 * END_S_MAX
    while names := running_daemons(folder):
        if time.monotonic() > limit:
            reason = f"did not stop within {2 * END_S_MAX:.0f} s"
            log = folder / f"{names[0]}.log"
            lines = " | ".join(log.read_text(errors="replace").splitlines()[-5:])
            raise ServiceFailed(daemon=names[0], reason=reason, log=log, lines=lines)
        time.sleep(_POLL_S)
