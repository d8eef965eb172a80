"""Build TLS contexts, and keep secrets out of logs, in the driver and in tasks.

This also runs in Spark's tasks. Executors do not have the driver's certificate files, so contexts
are built from the files' contents.
"""

from __future__ import annotations

import logging
import os
import ssl
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

# The prefix of the kit's own options, from which the SSL context is built.
TLS = "tls_"
# These loggers print every request at DEBUG, including PLAIN passwords and SCRAM proofs.
_LOGGERS = ("kafka.net.connection", "kafka.protocol.parser")
_HIDDEN = "(a log-in)"
# The position of a request's API key, and the key of SaslAuthenticate.
_KIND, _SASL_AUTHENTICATE = slice(4, 6), b"\0\x24"


class Secret(str):
    """A string whose repr hides its value."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "'***'"


class Unfit(Exception):
    """OpenSSL rejected an option. The arguments are the option's name and the reason."""


def prepare_options(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return kafka-python's options, with an SSL context for this process. May raise Unfit."""
    silence_logins()
    given = {name: value for name, value in options.items() if not name.startswith(TLS)}
    tls = {name.removeprefix(TLS): options[name] for name in options.keys() - given.keys()}
    if tls:
        given["ssl_context"] = tls_context(tls)
    return given


def tls_context(tls: Mapping[str, Any]) -> ssl.SSLContext:
    """Build an SSL context as kafka-python would, but also apply ciphers and revocation lists.

    `tls` has the PEM texts `ca`, `chain`, `key` and `crl`, and `password`, `ciphers` and
    `check_hostname`. None means not set.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.check_hostname = tls["check_hostname"]
    if tls["ciphers"] is not None:
        _try("ssl_ciphers", context.set_ciphers, tls["ciphers"])
    if tls["ca"] is None:
        context.load_default_certs()
    else:
        _try("ssl_cafile", context.load_verify_locations, None, None, tls["ca"])
    if tls["crl"] is not None:
        with _as_file(tls["crl"]) as path:
            _try("ssl_crlfile", context.load_verify_locations, path)
        context.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF
    if tls["chain"] is not None:
        with _as_file(f"{tls['chain']}\n{tls['key']}") as path:
            # Without a password OpenSSL would ask for one at the terminal, and wait.
            password = tls["password"] or ""
            _try(
                "ssl_certfile, ssl_keyfile, ssl_password",
                context.load_cert_chain,
                path,
                None,
                password,
            )
    return context


def silence_logins() -> None:
    """Keep credentials out of kafka-python's logs in this process."""
    for name in _LOGGERS:
        logger = logging.getLogger(name)
        if not any(
            getattr(one, "__name__", "") == without_log_in.__name__ for one in logger.filters
        ):
            logger.addFilter(without_log_in)


def without_log_in(record: logging.LogRecord) -> bool:
    """Mask authentication messages in a log record."""
    if isinstance(record.args, tuple):
        record.args = tuple(_HIDDEN if _is_log_in(one) else one for one in record.args)
    return True


def _is_log_in(value: Any) -> bool:
    if isinstance(value, bytes | bytearray):
        return bytes(value[_KIND]) == _SASL_AUTHENTICATE
    return type(value).__name__.startswith("SaslAuthenticate")


def _try(option: str, load: Any, *values: Any) -> None:
    try:
        load(*values)
    except (ssl.SSLError, ValueError) as error:
        raise Unfit(option, getattr(error, "reason", None) or str(error)) from None


@contextmanager
def _as_file(text: str) -> Iterator[str]:
    """Provide a path to the text, because `ssl` loads keys only from files.

    The file is in memory where the system supports it, and otherwise in a private directory.
    """
    if hasattr(os, "memfd_create"):
        number = os.memfd_create("tls")
        with os.fdopen(number, "w") as stream:
            stream.write(text)
            stream.flush()
            yield f"/proc/self/fd/{number}"
        return
    with tempfile.TemporaryDirectory() as folder:
        path = os.path.join(folder, "tls.pem")
        with open(path, "w") as stream:
            stream.write(text)
        yield path
