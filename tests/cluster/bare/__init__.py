"""Pipelines whose executors have neither the kit nor the driver's folders."""
