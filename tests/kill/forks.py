"""Ask a question in a forked process."""

import json
import os
import traceback
from importlib import import_module
from typing import Any

from tests.kill.source import Violation

# A sink imports these when it is opened. In a forked driver, that would take many of the kills.
for _name in ("copies.starting_over", "mirrors.add_on", "ownership.owners", "routing.router"):
    import_module(f"jdbc_sink.{_name}")


def in_child(question: Any) -> Any:
    """Ask in a forked process, which may hold files and threads that this one must not have."""
    reader, writer = os.pipe()
    child = os.fork()
    if child == 0:
        status = 1
        try:
            with os.fdopen(writer, "w") as stream:
                try:
                    json.dump(question(), stream)
                    status = 0
                except BaseException:  # noqa: BLE001 (a forked child must never return)
                    stream.write(traceback.format_exc())
        finally:
            os._exit(status)
    os.close(writer)
    with os.fdopen(reader) as stream:
        text = stream.read()
    _, status = os.waitpid(child, 0)
    if status != 0:
        raise Violation(f"the sink could not be asked after the kill (status {status}): {text}")
    return json.loads(text)
