"""The flags with which `copy` and `run` work as a service: --every, --http and --log-format."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import Annotated, Any

import typer

from windowed.engine.pace import Trigger, every
from windowed.monitoring.json_lines import history_path
from windowed.monitoring.output import JsonOutput, adding_timestamps
from windowed.monitoring.server import Endpoint, StatusSite, serving
from windowed.pipeline import Pipeline
from windowed.progress import Listener
from windowlog.access.urls import redacted
from windowlog.declarations.options import parse_seconds
from windowlog.errors import BadArgument, KitError, tell

_LOOPBACK = "127.0.0.1"
_ENDPOINT = re.compile(r"(?:(?:\[(?P<v6>[\w:.%]+)\]|(?P<name>[\w.-]+)):)?(?P<port>\d+)", re.ASCII)


def parse_interval(text: str) -> Trigger:
    """Return the trigger for a value of --every."""
    seconds = parse_seconds(text)
    if seconds is not None:
        with suppress(BadArgument):
            return every(seconds, catch_up=True)
    raise typer.BadParameter("Pass a time such as 30s, 5m, 1h or 1d, or 0 for no pause.")


def parse_endpoint(text: str) -> Endpoint:
    """Return the address and the port in a value of --http."""
    found = _ENDPOINT.fullmatch(text)
    if found is None or int(found["port"]) >= 2**16:
        raise typer.BadParameter(
            "Pass a port such as 9464, which only this machine can reach, or an address and a port,"
            " such as 0.0.0.0:9464 or [::1]:9464."
        )
    return Endpoint(found["v6"] or found["name"] or _LOOPBACK, int(found["port"]))


def _check_log_format(text: str) -> None:
    if text not in ("text", "json"):
        raise typer.BadParameter("Pass text or json.")


def _declare_option(metavar: str, help_text: str, check: Callable[[str], object]) -> Any:
    """Declare a flag that is checked at once but stays text, for the commands that stops offer."""

    def checked(text: str) -> str:
        if text:
            check(text)
        return text

    return typer.Option(metavar=metavar, help=help_text, show_default=False, callback=checked)


Every = Annotated[
    str, _declare_option("TIME", "Keep running, and catch up every 30s, 5m or 1h.", parse_interval)
]
Http = Annotated[
    str,
    _declare_option("[ADDRESS:]PORT", "Serve /metrics, /health and a status page.", parse_endpoint),
]
LogFormat = Annotated[
    str, _declare_option("text|json", "Print timestamps, or events as JSON.", _check_log_format)
]


@contextmanager
def formatting_output(log_format: str, *, follows: bool) -> Iterator[list[Listener]]:
    """Give the block's output and its error their form, and yield the listeners for the run.

    Scripts read what a job that ends has printed, so that has timestamps only on request.
    """
    if log_format == "json":
        output = JsonOutput()
        with output.wrapping_text(), _printing_error():
            yield [output]
    elif log_format or follows:
        with adding_timestamps(), _printing_error():
            yield []
    else:
        yield []


@contextmanager
def _printing_error() -> Iterator[None]:
    try:
        yield
    except typer.Exit:
        raise
    except Exception as error:
        tell(error_text(error))
        raise typer.Exit(1) from error


def error_text(error: Exception) -> str:
    """Return the message with which an error ends a command."""
    if isinstance(error, KitError):
        return str(error)
    return f"{type(error).__name__}: {redacted(error)}"


def serving_status(pipeline: Pipeline, http: str) -> AbstractContextManager[list[Listener]]:
    """Serve the job's status if --http has a value, and yield the listeners for the run."""
    return serving_by_name(pipeline.name, http, history_path(pipeline.parts))


@contextmanager
def serving_by_name(name: str, http: str, history: Path | None = None) -> Iterator[list[Listener]]:
    """Like `serving_status`, also for a job that is not built yet."""
    if not http:
        yield []
        return
    site = StatusSite(name, history)
    with serving(site, parse_endpoint(http)) as endpoint:
        tell(f"{name}: its status is at http://{endpoint}/, with /health and /metrics.")
        yield site.listeners
