"""TLS and SASL of Kafka's clients: options, certificates, and a pre-flight check with clear
errors.
"""

from __future__ import annotations

import base64
import os
import re
import socket
import ssl
import time
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, NoReturn, TypeAlias
from urllib.parse import urlsplit

from connectors.kafka.fetch import Secret
from windowlog.errors import BadArgument

# ----------------------------------------------------------------------------
# What `client=` may say of security: kafka-python's own options, each of which has an effect.
#
# kafka-python takes a protocol in small letters for PLAINTEXT, and leaves aside what the protocol
# does not use: who forgets `security_protocol` beside `ssl_cafile` sends all in the clear, and is
# not told. Here it is refused. Only names are ever shown, and no value of an option.

PROTOCOLS = ("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL")
WITH_PASSWORD = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")
MECHANISMS = (*WITH_PASSWORD, "GSSAPI", "OAUTHBEARER", "AWS_MSK_IAM")
# What names a file.
FILES = ("ssl_cafile", "ssl_certfile", "ssl_keyfile", "ssl_crlfile")
_TEXTS = ("ssl_ciphers", "ssl_password")
_PROXIES = ("http", "socks5", "socks5h")


def security_protocol(client: Mapping[str, Any]) -> str:
    """What is spoken."""
    return str(client.get("security_protocol", PROTOCOLS[0]))


def is_tls(client: Mapping[str, Any]) -> bool:
    """Whether it is over TLS."""
    return security_protocol(client).endswith("SSL")


def is_sasl(client: Mapping[str, Any]) -> bool:
    """Whether it asks for a name."""
    return security_protocol(client).startswith("SASL")


def shows_certificate(client: Mapping[str, Any]) -> bool:
    """Whether it may show a certificate of its own: what a context has, it does not tell."""
    return client.get("ssl_certfile") is not None or client.get("ssl_context") is not None


def check_security(client: Mapping[str, Any], reader: str) -> None:
    """BadArgument unless every option of security has an effect, with this reader."""
    if security_protocol(client) not in PROTOCOLS:
        _refuse("security_protocol", f"Set security_protocol to one of {', '.join(PROTOCOLS)}")
    for start, uses, wanted in (
        ("ssl_", is_tls(client), "SSL or SASL_SSL"),
        ("sasl_", is_sasl(client), "SASL_PLAINTEXT or SASL_SSL"),
    ):
        idle = sorted(name for name in _given(client) if name.startswith(start) and not uses)
        if idle:
            _refuse(*idle, f"Set security_protocol to {wanted}, or these options have no effect")
    _check_tls(client, reader)
    if is_sasl(client):
        _check_sasl(client)
    _check_proxy(client)


def _check_tls(client: Mapping[str, Any], reader: str) -> None:
    made = client.get("ssl_context")
    files = [name for name in (*FILES, *_TEXTS, "ssl_check_hostname") if name in _given(client)]
    if made is not None:
        if not isinstance(made, ssl.SSLContext):
            _refuse("ssl_context", "Pass an ssl.SSLContext")
        if files:
            _refuse(
                *files, "These options have no effect with ssl_context. Remove them or ssl_context"
            )
        if reader != "driver":
            _refuse(
                "ssl_context",
                (
                    "An ssl_context cannot be sent to executors. Pass reader='driver', or use"
                    " ssl_cafile, ssl_certfile and ssl_keyfile instead"
                ),
            )
    for name in (*FILES, *_TEXTS):
        kinds = str | os.PathLike if name in FILES else str
        value = client.get(name)
        if value is not None and (not isinstance(value, kinds) or not value):
            _refuse(name, f"Set {name} to a non-empty {'path' if name in FILES else 'string'}")
    if not isinstance(client.get("ssl_check_hostname", True), bool):
        _refuse("ssl_check_hostname", "Set ssl_check_hostname to True or False")
    if client.get("ssl_certfile") is None:
        idle = [name for name in ("ssl_keyfile", "ssl_password") if name in _given(client)]
        if idle:
            _refuse(
                *idle, "These options have no effect without ssl_certfile. Set it, or remove them"
            )


def _check_sasl(client: Mapping[str, Any]) -> None:
    mechanism = client.get("sasl_mechanism")
    if mechanism not in MECHANISMS:
        _refuse("sasl_mechanism", f"Set sasl_mechanism to one of {', '.join(MECHANISMS)}")
    if mechanism in WITH_PASSWORD:
        for name in ("sasl_plain_username", "sasl_plain_password"):
            if not isinstance(client.get(name), str) or not client[name]:
                _refuse(name, f"Set {name} to a non-empty string, which {mechanism} requires")
        user = client["sasl_plain_username"]
        if mechanism != "PLAIN" and ("," in user or "=" in user):
            _refuse("sasl_plain_username", "With SCRAM, use a user name without ',' and '='")


def _check_proxy(client: Mapping[str, Any]) -> None:
    for name in ("proxy_url", "socks5_proxy"):
        url = client.get(name)
        if url is None:
            continue
        try:
            fine = urlsplit(url).scheme in _PROXIES and bool(urlsplit(url).hostname)
        except (ValueError, TypeError, AttributeError):
            fine = False
        if not fine:
            _refuse(
                name, f"Set {name} to SCHEME://HOST:PORT. Supported schemes: {', '.join(_PROXIES)}"
            )


def _given(client: Mapping[str, Any]) -> list[str]:
    """Names of options that say something: None is kafka-python's own value of most."""
    return [name for name, value in client.items() if value is not None]


def _refuse(*names_and_allowed: str) -> NoReturn:
    """The last one is what is allowed."""
    *names, allowed = names_and_allowed
    raise BadArgument(argument="client", value=names, allowed=allowed)


# ----------------------------------------------------------------------------
# What files of TLS hold: certificates, keys and revocations as PEM. Pure but for reading files.

_BLOCK = re.compile(r"-----BEGIN ([A-Z0-9 ]+)-----.*?-----END \1-----", re.DOTALL)
_CERTIFICATES = ("CERTIFICATE", "X509 CERTIFICATE")
_KEY = "PRIVATE KEY"
_REVOCATIONS = ("X509 CRL",)
# A bundle of all authorities that there are has a quarter of this.
_FILE_BYTES_MAX = 2**20


def pem_blocks(text: str, *labels: str) -> list[str]:
    """Those with one of the labels, in order, without what stands around them."""
    return [found[0] for found in _BLOCK.finditer(text) if found[1] in labels]


def key_block(text: str) -> str | None:
    """The first private key, of whatever form."""
    found = (match for match in _BLOCK.finditer(text) if match[1].endswith(_KEY))
    return next((match[0] for match in found), None)


def decode_block(block: str) -> bytes:
    """What stands between the block's first line and its last, without its own headers."""
    return base64.b64decode("".join(line for line in block.splitlines()[1:-1] if ":" not in line))


def is_encrypted(key: str) -> bool:
    """Whether the key needs a password."""
    return "ENCRYPTED" in key


def texts_of_files(client: Mapping[str, Any]) -> dict[str, Any]:
    """The texts of all files that the options of TLS name, and what is said beside them, as
    `fetch.tls_context` takes it. BadArgument with the option and the file."""
    chain, key = _certificate(client)
    return {
        "check_hostname": client.get("ssl_check_hostname", True),
        "ca": _joined(client, "ssl_cafile", "certificate", _CERTIFICATES),
        "chain": chain,
        "key": key,
        "password": _secret(client.get("ssl_password")),
        "ciphers": client.get("ssl_ciphers"),
        "crl": _joined(client, "ssl_crlfile", "list of revoked certificates", _REVOCATIONS),
    }


def _certificate(client: Mapping[str, Any]) -> tuple[str | None, Secret | None]:
    chain = _joined(client, "ssl_certfile", "certificate", _CERTIFICATES)
    if chain is None:
        return None, None
    option = "ssl_keyfile" if client.get("ssl_keyfile") is not None else "ssl_certfile"
    key = key_block(_read(client, option))
    if key is None:
        alternative = "" if option == "ssl_keyfile" else " too, or set ssl_keyfile"
        raise _unfit(client, option, f"Pass a PEM file with a private key{alternative}")
    if is_encrypted(key) and not client.get("ssl_password"):
        raise _unfit(client, option, "This key is encrypted. Set ssl_password in client=")
    return chain, Secret(key)


def _joined(
    client: Mapping[str, Any], option: str, what: str, labels: tuple[str, ...]
) -> str | None:
    if client.get(option) is None:
        return None
    found = pem_blocks(_read(client, option), *labels)
    if not found:
        raise _unfit(client, option, f"Pass a PEM file with a {what}")
    return "\n".join(found) + "\n"


def _read(client: Mapping[str, Any], option: str) -> str:
    try:
        with Path(client[option]).open("rb") as file:
            return file.read(_FILE_BYTES_MAX).decode("latin-1")
    except OSError as error:
        allowed = f"The file cannot be read ({error.strerror}). Check its path and permissions"
        raise _unfit(client, option, allowed) from None


def _unfit(client: Mapping[str, Any], option: str, allowed: str) -> BadArgument:
    return BadArgument(argument=option, value=str(client[option]), allowed=allowed)


def _secret(value: Any) -> Secret | None:
    return Secret(value) if value is not None else None


# ----------------------------------------------------------------------------
# What a failure of TLS means for a person, and what helps. Pure.

# OpenSSL's numbers of what is wrong with a certificate.
_UNKNOWN = (2, 18, 19, 20, 21, 27)
_NOT_YET, _EXPIRED, _REVOKED, _NO_LIST, _LIST_EXPIRED = 9, 10, 23, 3, 12
_NAME = (62, 64)
# What the other side says, in OpenSSL's words, when it wants or does not like our certificate.
_DISLIKED = (
    "CERTIFICATE_REQUIRED",
    "BAD_CERTIFICATE",
    "UNKNOWN_CA",
    "CERTIFICATE_EXPIRED",
    "CERTIFICATE_REVOKED",
    "UNSUPPORTED_CERTIFICATE",
    "CERTIFICATE_UNKNOWN",
    "ACCESS_DENIED",
)
_HELP = {
    _NOT_YET: "Check the clocks of both machines, or renew the broker's certificate",
    _EXPIRED: "Renew the broker's certificate",
    _REVOKED: "It is listed in ssl_crlfile in client=. Renew the broker's certificate",
    _NO_LIST: "Set ssl_crlfile in client= to the revocation list of the broker's CA",
    _LIST_EXPIRED: "Set ssl_crlfile in client= to a newer revocation list",
}


class TlsFailure(Exception):
    """No other try makes it better. `server`; `reason`; `remedy`; `refused`: whether it was the
    broker who did not trust us."""

    def __init__(self, server: str, reason: str, remedy: str, refused: bool) -> None:
        super().__init__(reason)
        self.server = server
        self.reason = reason
        self.remedy = remedy
        self.refused = refused


def tls_failure(server: str, error: OSError, shows_one: bool) -> TlsFailure | None:
    """What a failed connection says for good; None if another try may do better. `shows_one`:
    whether the client has a certificate."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return TlsFailure(server, error.verify_message, _help(error.verify_code), False)
    said = str(getattr(error, "reason", "") or "")
    if not any(word in said for word in _DISLIKED):
        return None
    if not shows_one:
        reason = f"the broker requires a client certificate ({said})"
        remedy = "Set ssl_certfile and ssl_keyfile in client="
    else:
        reason = f"the broker rejected the client certificate ({said})"
        remedy = "Set ssl_certfile and ssl_keyfile in client= to a certificate that it trusts"
    return TlsFailure(server, reason, remedy, True)


def _help(code: int) -> str:
    if code in _UNKNOWN:
        return "Set ssl_cafile in client= to the certificate of the broker's CA"
    if code in _NAME:
        return (
            "Use a host name that the certificate lists, both in bootstrap_servers and in the"
            " brokers' advertised.listeners"
        )
    return _HELP.get(code, "Correct the broker's certificate")


# ----------------------------------------------------------------------------
# A knock at the brokers' door before kafka-python comes: one short connection that says what is
# wrong with a log-in.
#
# kafka-python tries again for as long as it may when TLS fails, and says only that it could not
# bootstrap; and it drops the brokers' answer to a wrong password, which comes together with the end
# of the connection.

# Host, port.
Address: TypeAlias = tuple[str, int]

# How many of the brokers' own addresses are tried beside those that were given: they are of one
# kind, and a start should not wait for a large cluster.
BROKERS_MAX = 3
_BROKER_S_MAX = 2.0
_BYTES = 64 * 1024
# Versions of questions that all brokers since 1.0 understand.
_METADATA, _HANDSHAKE, _AUTHENTICATE = 1, 1, 1


class Connector:
    """One connection. `options` are a client's, made `ready`."""

    def __init__(self, address: Address, options: Mapping[str, Any], timeout_s: float) -> None:
        from kafka.protocol.parser import KafkaProtocol

        self._host = address[0]
        self._options = options
        self._protocol = KafkaProtocol(client_id=options["client_id"])
        self._socket = socket.create_connection(address, timeout_s)
        try:
            if options["ssl_context"] is not None:
                self._socket = self._wrapped(options["ssl_context"])
        except BaseException:
            self.close()
            raise

    def _wrapped(self, context: ssl.SSLContext) -> ssl.SSLSocket:
        return context.wrap_socket(self._socket, server_hostname=self._host.rstrip("."))

    def log_in(self) -> None:
        """As the mechanism wants it. What kafka-python raises: SaslAuthenticationFailedError …"""
        from kafka import errors
        from kafka.net.sasl import get_sasl_mechanism
        from kafka.protocol.sasl import SaslAuthenticateRequest, SaslHandshakeRequest

        name = self._options["sasl_mechanism"]
        answer = self._ask(SaslHandshakeRequest(mechanism=name), _HANDSHAKE)
        if answer.error_code:
            known = ", ".join(sorted(answer.mechanisms))
            told = f"{name} is not enabled on this listener. Enabled mechanisms: {known or 'none'}"
            raise errors.UnsupportedSaslMechanismError(told)
        mechanism = get_sasl_mechanism(name)(host=self._host, **self._options)
        while not mechanism.is_done():
            answer = self._ask(SaslAuthenticateRequest(mechanism.auth_bytes()), _AUTHENTICATE)
            if answer.error_code:
                raise errors.SaslAuthenticationFailedError(str(answer.error_message))
            try:
                mechanism.receive(answer.auth_bytes)
            except (ValueError, KeyError):
                told = "the broker could not prove that it knows the password"
                raise errors.SaslAuthenticationFailedError(told) from None

    def brokers(self) -> list[Address]:
        """The addresses by which brokers want to be reached: an answer to a question, too."""
        from kafka.protocol.metadata import MetadataRequest

        answer = self._ask(MetadataRequest(topics=[]), _METADATA)
        return [(broker.host, broker.port) for broker in answer.brokers]

    def _ask(self, request: Any, version: int) -> Any:
        request.API_VERSION = version
        self._protocol.send_request(request)
        # What the other side has said before it closed can still be read.
        with suppress(ConnectionError):
            self._socket.sendall(self._protocol.send_bytes())
        while data := self._socket.recv(_BYTES):
            for _, answer in self._protocol.receive_bytes(data):
                return answer
        raise ConnectionResetError("the broker closed the connection without a response")

    def close(self) -> None:
        """Let go of it."""
        with suppress(OSError):
            self._socket.close()


def preflight(
    servers: Sequence[str], options: Mapping[str, Any], timeout_s: float, *, shows_one: bool
) -> tuple[str | None, list[str]]:
    """The first of the servers that lets us in, and where those brokers that it names first want to
    be reached and are not, with the reason. None through a proxy, where nobody knocks. `options`
    are a client's, made `ready`; `shows_one`: whether there may be a certificate of ours among
    them. Raises Distrusted, what kafka-python raises for a log-in, OSError for what may pass."""
    from kafka import KafkaConsumer

    given = {**KafkaConsumer.DEFAULT_CONFIG, **options}
    if given["proxy_url"] is not None or given["socks5_proxy"] is not None:
        return None, []
    failures: list[Exception] = []
    addresses = [_address(server) for server in servers]
    for server, address in zip(servers, addresses, strict=True):
        try:
            brokers = _try(address, given, timeout_s / len(addresses), shows_one)
        except Exception as error:  # noqa: BLE001 (the worst one is raised below)
            failures.append(error)
        else:
            others = [one for one in brokers if one not in addresses]
            return server, _try_others(others, given, shows_one)
    raise _worst(failures)


def _try(
    address: Address, options: Mapping[str, Any], timeout_s: float, shows_one: bool
) -> list[Address]:
    try:
        with closing(Connector(address, options, timeout_s)) as door:
            if is_sasl(options):
                door.log_in()
            return door.brokers()
    except (ssl.SSLError, ConnectionError) as error:
        told = tls_failure(f"{address[0]}:{address[1]}", error, shows_one)
        if told is None:
            raise
        raise told from None


def _try_others(brokers: list[Address], options: Mapping[str, Any], shows_one: bool) -> list[str]:
    """Those that are not reached, with the reason. A broker that is down is nothing new; one whose
    certificate is for another name will never do."""
    unreached = []
    until_s = time.monotonic() + _BROKER_S_MAX
    for address in brokers[:BROKERS_MAX]:
        try:
            _try(address, options, max(0.1, until_s - time.monotonic()), shows_one)
        except OSError as error:
            unreached.append(f"{address[0]}:{address[1]} ({error})")
    return unreached


def _worst(failures: list[Exception]) -> Exception:
    """One that no other try makes better goes first."""
    definite = [one for one in failures if not isinstance(one, OSError)]
    return (definite or failures)[0]


def _address(server: str) -> Address:
    host, _, port = server.rpartition(":")
    return host.strip("[]"), int(port)
