"""Opens the storage of an Iceberg table. This also runs in Spark's tasks."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any
from urllib.parse import unquote

from windowed_addons.lakes.iceberg.watching import watch_io

# The value of the property py-io-impl that makes a catalog use `arrow_io`.
ARROW_IO = "windowed_addons.lakes.iceberg.file_io.arrow_io"


def open_io(properties: Mapping[str, Any], location: str) -> Any:
    """Return the FileIO that pyiceberg would choose, with `arrow_io` in place of Arrow's."""
    from pyiceberg.io import load_file_io
    from pyiceberg.io.pyarrow import PyArrowFileIO

    if properties.get("py-io-impl") != ARROW_IO:
        io = load_file_io(dict(properties), location)
        if type(io) is not PyArrowFileIO:
            return watch_io(io)
    return arrow_io(properties)


def arrow_io(properties: Mapping[str, Any]) -> Any:
    """Return pyiceberg's FileIO for Arrow, changed so that it does not end a path at # or ?."""
    from pyiceberg.io.pyarrow import PyArrowFileIO

    def parse_location(location: str, settings: Any) -> tuple[str, str, str]:
        """Return the scheme, the host and the path."""
        if not re.match(r"\w\w+:", location):
            return PyArrowFileIO.parse_location(location, settings)
        escaped = re.sub("[%#?]", lambda found: f"%{ord(found[0]):X}", location)
        scheme, host, path = PyArrowFileIO.parse_location(escaped, settings)
        if scheme.startswith(("abfs", "wasb")):  # Arrow wants the container without its account
            path = host.partition("@")[0] + path.removeprefix(host)
        return scheme, host, unquote(path)

    io = PyArrowFileIO(dict(properties))
    vars(io)["parse_location"] = parse_location
    return watch_io(io)
