"""What KafkaInput's tasks need on the executors. A check runs the `_reach` functions there."""

from __future__ import annotations

import socket
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from windowed_base.contracts import ExecutorNeeds

from ...decoding.messages import AVRO, JSON
from ..cluster.client import Client, Connection, consumer_options
from ..cluster.fetch import open_consumer
from ..cluster.settings import Settings
from ..registry.client import DENIED, Address, Registry, RegistryError
from ..registry.connection import connect
from .in_tasks import have_pyarrow
from .readers import chooses_spark

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

_TIMEOUT_S = 10.0


def needs_of_tasks(spark: SparkSession, connection: Connection) -> list[ExecutorNeeds]:
    """Return the needs of the reader that this session would use for a large window."""
    settings = connection.settings
    if settings.reads_in_driver:
        return []
    if settings.decoding.roles(JSON, AVRO) and not have_pyarrow(spark):
        return [ExecutorNeeds(packages=["pyarrow"], has_fallback=True)]
    settings = replace(settings, stall_timeout_s=min(settings.stall_timeout_s, _TIMEOUT_S))
    partitions = [(topic, number) for topic, number, _ in Client(connection).look().partitions()]
    needs = [_broker_needs(spark, settings, partitions)]
    if settings.decoding.registry is not None:
        topics = [topic for topic, _ in partitions]
        needs.append(_registry_needs(settings.decoding.registry, settings, topics))
    return needs


def _broker_needs(
    spark: SparkSession, settings: Settings, partitions: Sequence[tuple[str, int]]
) -> ExecutorNeeds:
    server = f"the brokers at {settings.where}"
    if chooses_spark(spark, settings):
        reach = partial(_reach_any_server, settings.servers, settings.stall_timeout_s)
        return ExecutorNeeds(server=server, connect=reach)
    log_in = partial(_reach_leaders, consumer_options(settings), partitions)
    return ExecutorNeeds(packages=["pyarrow", "kafka"], server=server, connect=log_in)


def _registry_needs(address: Address, settings: Settings, topics: Sequence[str]) -> ExecutorNeeds:
    registry = replace(connect(address, settings.stall_timeout_s), waiting=None)
    role = settings.decoding.roles(AVRO)[0]
    return ExecutorNeeds(
        packages=["fastavro"],
        server=address.shown,
        connect=partial(_reach_registry, registry, f"{topics[0]}-{role}") if topics else None,
    )


def _reach_leaders(options: Mapping[str, Any], partitions: Sequence[tuple[str, int]]) -> None:
    """Ask each partition's leader, whose advertised address may work only for the driver."""
    from kafka import TopicPartition

    with closing(open_consumer(options)) as consumer:
        consumer.end_offsets([TopicPartition(*partition) for partition in partitions])


def _reach_any_server(servers: Sequence[str], timeout_s: float) -> None:
    """Try only the route, because executors that use Spark's source need no client in Python."""
    for server in servers[:-1]:
        with suppress(OSError):
            return _reach_server(server, timeout_s)
    return _reach_server(servers[-1], timeout_s)


def _reach_server(server: str, timeout_s: float) -> None:
    host, _, port = server.rpartition(":")
    socket.create_connection((host.strip("[]"), int(port)), timeout_s).close()


def _reach_registry(registry: Registry, subject: str) -> None:
    """Accept a refusal, because tasks that look schemas up by id need no right to the subject."""
    try:
        registry.latest_id(subject)
    except RegistryError as error:
        _, kind, _ = error.args
        if kind != DENIED:
            raise
