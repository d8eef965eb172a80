"""The opening of docs/connectors/kafka_avro.md, on a real broker and a stand-in registry."""

from tests.connectors.kafka.registries import LoopbackRegistry
from tests.docs.blocks import DOCS
from tests.docs.openings import opening_of, run_example


def test_the_prices_keep_their_types_through_the_topic(kafka, tmp_path, monkeypatch, capfd):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("KAFKA_BOOTSTRAP", kafka.bootstrap)
    with LoopbackRegistry() as registry:
        monkeypatch.setenv("SCHEMA_REGISTRY_URL", registry.url)
        run_example(opening_of((DOCS / "connectors/kafka_avro.md").read_text()), capfd)
