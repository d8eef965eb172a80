"""Translates the `kafka.*` options of Spark's writer, which are those of Java's producer."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from windowed_addons.copies.declarations.writes import NotHonoured

from ..cluster import security

_PREFIX = "kafka."
_USE_CLIENT = (
    'pass the whole login as kafka-python takes it, in once(…, sink_arguments={"client": {…}}).'
)
# These change the records or their partitions, or belong to the sink. Each has its harmless values.
_FIXED_OPTIONS = {
    "key.serializer": (),
    "value.serializer": (),
    "transactional.id": (),
    "config.providers": ("",),
    "interceptor.classes": ("",),
    "partitioner.class": ("org.apache.kafka.clients.producer.internals.DefaultPartitioner",),
    "partitioner.ignore.keys": ("false",),
}
_ONLY_JAVA_SASL = (
    "sasl.client.callback.handler.class",
    "sasl.login.callback.handler.class",
    "sasl.login.class",
)
_ONLY_JAVA_TLS = ("ssl.cipher.suites", "ssl.engine.factory.class")
_PEM_TEXTS = ("ssl.truststore.certificates", "ssl.keystore.certificate.chain", "ssl.keystore.key")
_STORES = {"ssl.truststore": "ssl_cafile", "ssl.keystore": "ssl_certfile"}

_JAAS_OPTION = re.compile(
    r"""([\w.-]+)\s*=\s*(?:"((?:\\.|[^"\\])*)"|'((?:\\.|[^'\\])*)'|([^\s;]+))"""
)
_JAAS_ESCAPE = re.compile(r"\\(?:([0-3][0-7]{2}|[0-7]{1,2})|(.))")
_CONTROL_CHARACTERS = dict(zip("abfnrtv", "\a\b\f\n\r\t\v", strict=True))


def translate_options(options: Mapping[str, str], *, has_client: bool) -> dict[str, Any]:
    """Return arguments of KafkaSink. With `has_client`, the user has given the login separately.

    The options that are not named here only tune Java's producer, or are unknown to it.
    """
    producer = {
        name.lower().removeprefix(_PREFIX): value.strip()
        for name, value in options.items()
        if name.lower().startswith(_PREFIX)
    }
    for name, harmless_values in _FIXED_OPTIONS.items():
        if name in producer and producer[name] not in harmless_values:
            remedy = "Remove it, and set the columns key, value and partition as you need them."
            raise _refusal(name, "the sink has a producer of its own", remedy)
    arguments: dict[str, Any] = {}
    if "bootstrap.servers" in producer:
        arguments["bootstrap_servers"] = producer["bootstrap.servers"]
    if producer.get("compression.type", "none") != "none":
        arguments["compression"] = producer["compression.type"]
    if not has_client:
        arguments["client"] = _translate_client(producer)
    return arguments


def _translate_client(producer: Mapping[str, str]) -> dict[str, Any]:
    """Return kafka-python's options. As in Java, those of an unused protocol are ignored."""
    client: dict[str, Any] = {}
    if "security.protocol" in producer:
        client["security_protocol"] = producer["security.protocol"].upper()
    if producer.get("client.id"):
        client["client_id"] = producer["client.id"]
    if security.is_sasl(client):
        client |= _translate_sasl(producer)
    if security.is_tls(client):
        client |= _translate_tls(producer)
    return client


def _translate_sasl(producer: Mapping[str, str]) -> dict[str, Any]:
    mechanism = producer.get("sasl.mechanism", "GSSAPI")
    if mechanism not in security.WITH_PASSWORD:
        reason = f"{mechanism} logs in through Java's classes"
        raise _refusal("sasl.mechanism", reason, f"Use PLAIN or SCRAM, or {_USE_CLIENT}")
    _refuse_java_only(producer, _ONLY_JAVA_SASL)
    login = _parse_jaas(producer.get("sasl.jaas.config", ""))
    if not login.keys() >= {"username", "password"} or login.get("tokenauth") == "true":
        reason = "the sink needs a user's name and password there"
        raise _refusal("sasl.jaas.config", reason, f"Set username and password, or {_USE_CLIENT}")
    return {
        "sasl_mechanism": mechanism,
        "sasl_plain_username": login["username"],
        "sasl_plain_password": login["password"],
    }


def _parse_jaas(text: str) -> dict[str, str]:
    """Return the options of a login module, as in `Module required username="etl";`."""

    def unescape(escape: re.Match[str]) -> str:
        octal, character = escape.groups()
        return chr(int(octal, 8)) if octal else _CONTROL_CHARACTERS.get(character, character)

    return {
        name: _JAAS_ESCAPE.sub(unescape, double_quoted or single_quoted or bare)
        for name, double_quoted, single_quoted, bare in _JAAS_OPTION.findall(text)
    }


def _translate_tls(producer: Mapping[str, str]) -> dict[str, Any]:
    _refuse_java_only(producer, _ONLY_JAVA_TLS)
    if "TLSv1.2" not in producer.get("ssl.enabled.protocols", "TLSv1.2"):
        reason = "the sink accepts TLS 1.2 and later"
        raise _refusal("ssl.enabled.protocols", reason, f"Add TLSv1.2, or {_USE_CLIENT}")
    client: dict[str, Any] = {}
    for store, argument in _STORES.items():
        if path := _find_pem_file(producer, store):
            client[argument] = path
    if "ssl_certfile" in client and producer.get("ssl.key.password"):
        client["ssl_password"] = producer["ssl.key.password"]
    if producer.get("ssl.endpoint.identification.algorithm") == "":
        client["ssl_check_hostname"] = False
    return client


def _find_pem_file(producer: Mapping[str, str], store: str) -> str | None:
    """Return the path of a trust store or key store. Refuse a store in any other form."""
    location = f"{store}.location"
    unreadable = [name for name in _PEM_TEXTS if name.startswith(store) and producer.get(name)]
    if producer.get(location) and producer.get(f"{store}.type", "JKS").upper() != "PEM":
        unreadable.append(location)
    if unreadable:
        remedy = (
            f"Replace it by a PEM file, with the options {_PREFIX}{location} and"
            f" {_PREFIX}{store}.type=PEM."
        )
        raise _refusal(unreadable[0], "the sink reads certificates only from PEM files", remedy)
    return producer.get(location)


def _refuse_java_only(producer: Mapping[str, str], names: tuple[str, ...]) -> None:
    for name in names:
        if producer.get(name):
            raise _refusal(name, "only Java's client has it", f"Remove it, or {_USE_CLIENT}")


def _refusal(name: str, reason: str, remedy: str) -> NotHonoured:
    """Name the option without its value, which may be a secret."""
    return NotHonoured(setting=f"the option {_PREFIX}{name}", reason=reason, remedy=remedy)
