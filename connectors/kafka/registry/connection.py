"""The driver's side of a schema registry: the argument `schema_registry`, retries and errors."""

from __future__ import annotations

import logging
import re
import ssl
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from os import PathLike, fspath
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

from windowed_base.messages.errors import BadArgument, KitError, Outage
from windowed_base.messages.task_errors import find_task_error
from windowed_base.retries.retry import Backoff

from ..errors import AvroMissing, RegistryRefused, RegistryUnavailable
from .client import (
    DENIED,
    DOWN,
    FOREIGN,
    INVALID,
    UNTRUSTED,
    Address,
    Registry,
    RegistryError,
)

logger = logging.getLogger("connectors.kafka.registry.connection")

_KEYS = ("url", "username", "password", "ssl_cafile")
_REMEDIES = {
    DENIED: "Correct username and password in schema_registry=, or grant this user the subject",
    UNTRUSTED: "Set ssl_cafile in schema_registry=, and use a host name that the certificate has",
    FOREIGN: (
        "Check that schema_registry= is the address of a Confluent-compatible API, with its path"
        " if it has one. Redirects are not followed"
    ),
    INVALID: (
        "Correct the schema or the subject's compatibility setting. A sink takes an existing"
        " schema as avro_schema="
    ),
}


def check_registry(value: Any) -> Address:
    """Accept a URL or a dict with one, or raise BadArgument, which never shows a value."""
    given = dict(value) if isinstance(value, Mapping) else {"url": value}
    given = {key: fspath(one) if isinstance(one, PathLike) else one for key, one in given.items()}
    if wrong := [k for k in given if k not in _KEYS or not isinstance(given[k], str | None)]:
        allowed = f"Pass a URL, or a dict of strings with the keys {', '.join(_KEYS)}"
        raise BadArgument(argument="schema_registry", value=wrong, allowed=allowed)
    url, username, password = _split(given.get("url") or "")
    username, password = given.get("username") or username, given.get("password") or password
    if password and not username:
        raise _refusal("It has a password. Also pass username")
    if given.get("ssl_cafile") and not url.startswith("https:"):
        raise _refusal("It has ssl_cafile, so its URL must start with https://")
    return Address(url, f"{username}:{password}" if username else None, given.get("ssl_cafile"))


def _split(url: str) -> tuple[str, str, str]:
    """Return the URL without credentials, the user and the password."""
    try:
        parts = urlsplit(url)
        # With a / in the password, the rest of it would be taken for the path, and be shown.
        rest = parts.path + parts.query + parts.fragment
        host = parts.netloc.rpartition("@")[2]
        is_plain = re.fullmatch(r"[!-~]+", host + rest) and not re.search("[@,]", host + rest)
        is_http = parts.scheme in ("http", "https") and parts.hostname and parts.port != 0
    except ValueError:
        is_plain = is_http = False
    if not (is_plain and is_http) or rest != parts.path:
        raise _refusal(
            "Pass one URL such as 'https://registry:8081'. If a password has special characters,"
            " pass {'url': …, 'username': …, 'password': …}"
        )
    plain = f"{parts.scheme}://{host}{parts.path.rstrip('/')}"
    return plain, unquote(parts.username or ""), unquote(parts.password or "")


def _refusal(allowed: str) -> BadArgument:
    return BadArgument(argument="schema_registry", value="…", allowed=allowed)


def need_fastavro() -> None:
    """Raise AvroMissing unless fastavro is installed."""
    try:
        import fastavro  # noqa: F401
    except ImportError:
        raise AvroMissing(where="the driver") from None


def connect(address: Address, timeout_s: float) -> Registry:
    """Return a client that follows the pipeline's retry policy. It sends nothing yet."""
    ca_text = None
    if address.ca_file:
        try:
            # Bundles have comments in other languages, and `cadata` must be ASCII.
            ca_text = Path(address.ca_file).read_text("ascii", "ignore")
            ssl.create_default_context(cadata=ca_text or " ")
        except OSError as error:
            allowed = f"Set ssl_cafile in schema_registry= to a PEM file of certificates ({error})"
            raise BadArgument(
                argument="ssl_cafile", value=address.ca_file, allowed=allowed
            ) from None
    what = address.shown
    return Registry(address, timeout_s, ca_text, lambda limit: Backoff(limit, what, logger).wait)


def explain_registry_error(error: Exception, address: Address, owner: str) -> KitError | None:
    """Translate a RegistryError, or a task's error that quotes one. `owner` is like "Input a"."""
    found = find_task_error(error, RegistryError, address.url)
    if found is None:
        return None
    kind, reason = found
    values: dict[str, Any] = {"owner": owner, "url": address.url, "reason": reason}
    if kind == DOWN:
        return RegistryUnavailable(**values)
    refusal = RegistryRefused(**values, remedy=_REMEDIES[kind])
    if kind in (FOREIGN, UNTRUSTED):
        # While the registry is away, a gateway may answer with its own page and certificate.
        return refusal.may_be(Outage.MISSING)
    return refusal.may_be(Outage.LOGIN if "with HTTP 401" in reason else None)


@contextmanager
def explaining(address: Address, owner: str) -> Iterator[None]:
    """Raise the kit's error instead of a RegistryError."""
    try:
        yield
    except RegistryError as error:
        raise explain_registry_error(error, address, owner) or error from None
