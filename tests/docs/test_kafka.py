"""docs/connectors/kafka.md: its examples can be built."""

from __future__ import annotations

import secrets

import pytest

from connectors.kafka.cluster.security import PROTOCOLS, security_protocol
from tests.docs.blocks import module_of


def test_there_is_an_example_for_each_protocol(monkeypatch: pytest.MonkeyPatch) -> None:
    """None connects when it is made, nor shows the password."""
    password = secrets.token_urlsafe()
    monkeypatch.setenv("KAFKA_PASSWORD", password)
    page = module_of("connectors/kafka.md", with_opening=False)
    made = [page.plaintext, page.sasl, page.tls, page.mutual, page.sasl_over_tls]
    assert {security_protocol(one._settings.client) for one in made} == set(PROTOCOLS)
    assert password not in repr([vars(one) for one in made])


def test_what_it_shows_can_be_built(monkeypatch: pytest.MonkeyPatch) -> None:
    """The example of keyed topics. The page's opening has the bad records."""
    monkeypatch.setenv("KAFKA_PASSWORD", secrets.token_urlsafe())
    shown = module_of("connectors/kafka.md", with_opening=False).shop
    assert set(shown.inputs["topics"].named_frames) == {"orders", "customers"}
