"""Find a server's programs on this machine, or install them from Debian or conda-forge."""

from __future__ import annotations

import contextlib
import fcntl
import glob
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from windowed.testing.services.daemon import FETCH_S_MAX, cache_folder
from windowed.testing.services.errors import ServiceUnavailable

# Servers are often here, and these folders are not on an ordinary user's path.
_SYSTEM_FOLDERS = ("/usr/sbin", "/usr/local/sbin", "/usr/libexec")
# How long apt waits for another program that is installing packages.
_APT_LOCK_S_MAX = 300
# Debian's packages set up and start a system-wide server unless these files forbid it.
_NO_SYSTEM_SERVER = {
    Path("/usr/sbin/policy-rc.d"): "#!/bin/sh\nexit 101\n",
    Path("/etc/postgresql-common/createcluster.d/windowed.conf"): "create_main_cluster = false\n",
}


def find_program(name: str, *, packages: Sequence[str], folders: Sequence[str] = ()) -> Path:
    """Return the path of a program. If it is missing, root installs it with apt.

    Installing starts no server and removes no package. Several processes may call this at once.

    Args:
        name: The program's file name.
        packages: The Debian packages that provide it.
        folders: Glob patterns of folders to search after the path. The highest version wins.

    Raises:
        ServiceUnavailable: The program is missing and cannot be installed.

    Example:
        >>> find_program("sh", packages=["dash"]).name
        'sh'
    """
    apt = shutil.which("apt-get") if os.geteuid() == 0 else None
    reason = "it is not installed"
    if apt is None:
        found = _search(name, folders)
    else:
        # Search under the lock too: a program appears before its installation is complete.
        with open(apt, "rb") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if _search(name, folders) is None:
                reason += f", and apt reports: {_install(apt, packages)}"
            found = _search(name, folders)
    if found is None:
        remedy = f"Install it. On Debian or Ubuntu: `sudo apt-get install {' '.join(packages)}`."
        raise ServiceUnavailable(service=name, reason=reason, remedy=remedy)
    return found


def fetch_program(name: str, *, package: str) -> Path:
    """Return the path of a program. If it is missing, it is downloaded once from conda-forge.

    Several processes may call this at once.

    Args:
        name: The program's file name. It must need no other file of its package.
        package: The conda-forge package that provides it, with any limits on its version.

    Raises:
        ServiceUnavailable: The program is missing and cannot be downloaded.

    Example:
        >>> fetch_program("sh", package="bash").name
        'sh'
    """
    folder = cache_folder() / "programs"
    if found := _search(name, [glob.escape(str(folder))]):
        return found
    installer = next(filter(None, map(shutil.which, ("micromamba", "mamba", "conda"))), None)
    if installer is None:
        raise _not_fetched(name, "there is no micromamba, mamba or conda to download it with")
    sys.stderr.write(f"Downloading {package} from conda-forge.\n")
    try:
        folder.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=f".{name}-", dir=folder) as scratch:
            command = [installer, "create", "--yes", "--quiet", "--prefix", f"{scratch}/env"]
            command += ["--override-channels", "--channel", "conda-forge", package]
            done = subprocess.run(
                command, capture_output=True, errors="replace", check=False, timeout=FETCH_S_MAX
            )
            if done.returncode:
                output = " | ".join((done.stdout + done.stderr).strip().splitlines()[-5:])
                raise _not_fetched(name, f"{installer} reports: {output or 'nothing'}")
            # Copy it first, because the installer may have linked it to its own cache.
            os.replace(shutil.copy(f"{scratch}/env/bin/{name}", scratch), folder / name)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise _not_fetched(name, f"the download failed: {error}") from error
    return folder / name


def _not_fetched(name: str, reason: str) -> ServiceUnavailable:
    return ServiceUnavailable(
        service=name,
        reason=f"it is not installed, and {reason}",
        remedy=f"Put `{name}` on the path, or install micromamba and check the network.",
    )


def _search(name: str, patterns: Sequence[str]) -> Path | None:
    folders = [folder for pattern in patterns for folder in glob.glob(pattern)]
    folders.sort(key=lambda folder: [int(n) for n in re.findall(r"\d+", folder)], reverse=True)
    path = os.pathsep.join([*os.get_exec_path(), *folders, *_SYSTEM_FOLDERS])
    found = shutil.which(name, path=path)
    return Path(found) if found else None


def _install(apt: str, packages: Sequence[str]) -> str:
    """Try to install the packages, and return the last line of apt's output."""
    sys.stderr.write(f"Installing {' and '.join(packages)} with apt.\n")
    # One unreachable source fails the update, though the others may have the packages.
    _run_apt(apt, "update")
    with _no_system_server():
        return _run_apt(apt, "install", "--no-install-recommends", "--no-remove", *packages)


def _run_apt(apt: str, *arguments: str) -> str:
    done = subprocess.run(
        [apt, "-qq", "--yes", "-o", f"DPkg::Lock::Timeout={_APT_LOCK_S_MAX}", *arguments],
        env={**os.environ, "DEBIAN_FRONTEND": "noninteractive"},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        errors="replace",
        check=False,
    )
    return done.stdout.strip().rpartition("\n")[2].rstrip(".") or "nothing"


@contextlib.contextmanager
def _no_system_server() -> Iterator[None]:
    """Forbid system-wide servers during the block. A machine's own policy is left as it is."""
    with contextlib.ExitStack() as undo:
        for path, text in _NO_SYSTEM_SERVER.items():
            if not os.path.lexists(path):
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_text(text)
                undo.callback(path.unlink)
                path.chmod(0o755)
        yield
