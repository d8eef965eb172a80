"""Unreachable servers that depend neither on the machine's open ports nor on its DNS."""

import socket

import pytest

from tests.windowlog.storage.fake_name_node import nobody


@pytest.fixture
def closed_port():
    """A host and port that refuses connections, reserved for this test."""
    with nobody() as address:
        yield address


@pytest.fixture
def unknown_host(monkeypatch):
    """A host name whose lookup fails without a query to a name server."""
    name = "no-such-host.invalid"

    def failing(resolve):
        def lookup(host, *arguments, **options):
            if host == name:
                raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
            return resolve(host, *arguments, **options)

        return lookup

    monkeypatch.setattr(socket, "getaddrinfo", failing(socket.getaddrinfo))
    monkeypatch.setattr(socket, "gethostbyname_ex", failing(socket.gethostbyname_ex))
    monkeypatch.setenv("no_proxy", "*")
    return name
