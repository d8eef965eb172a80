"""A new queue, log and sink for each test."""

import pytest

from tests.connectors.rabbit.world import World


@pytest.fixture
def world(rabbitmq):
    return World(rabbitmq)


@pytest.fixture(params=["classic", "quorum"])
def either(rabbitmq, request):
    return World(rabbitmq, request.param)
