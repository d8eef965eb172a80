"""python -m windowed.testing.services start|stop [NAME…] [--folder .services]

`start` leaves the services running and writes their addresses to stdout and FOLDER/env."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from windowed.testing.services.standing import SERVICES, start, stop
from windowed_base.messages.errors import KitError


def main(arguments: list[str] | None = None) -> int:
    """Start or stop background services. Return 0, or print the error and return 1."""
    parser = argparse.ArgumentParser(prog="python -m windowed.testing.services")
    parser.add_argument("verb", choices=["start", "stop"])
    parser.add_argument("names", nargs="*", metavar="NAME", help=", ".join(SERVICES))
    parser.add_argument("--folder", type=Path, default=Path(".services"))
    options = parser.parse_args(arguments)
    for name in options.names:
        if name not in SERVICES:
            parser.error(f"unknown service {name!r}. Choose from: {', '.join(SERVICES)}")
    folder = options.folder.absolute()
    try:
        if options.verb == "stop":
            stopped = stop(folder, options.names)
            sys.stdout.write(f"stopped: {', '.join(stopped) or 'nothing was running'}\n")
        else:
            for name, value in sorted(start(folder, options.names).items()):
                sys.stdout.write(f"{name}={value}\n")
    except KitError as error:
        sys.stderr.write(f"{error}\n")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
