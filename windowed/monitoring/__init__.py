"""Listeners that export what a pipeline or job does. See docs/operating/monitoring.md."""

from windowed.model.health import Health
from windowed.monitoring.json_lines import JsonLinesListener
from windowed.monitoring.prometheus import PrometheusListener

__all__ = ["Health", "JsonLinesListener", "PrometheusListener"]
