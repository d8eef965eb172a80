"""Real local HDFS and Kafka servers for tests. They need only Java and stop with your process.

`python -m windowed.testing.services start` starts both and leaves them running. See
docs/testing_your_pipeline.md.
"""

from windowed.testing.services.errors import ServiceFailed, ServiceUnavailable
from windowed.testing.services.hdfs import HdfsService
from windowed.testing.services.kafka import KafkaService

__all__ = ["HdfsService", "KafkaService", "ServiceFailed", "ServiceUnavailable"]
