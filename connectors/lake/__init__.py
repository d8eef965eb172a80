"""The inputs for Delta Lake and Apache Iceberg tables."""

from connectors.lake.inputs import DeltaInput, IcebergInput

__all__ = ["DeltaInput", "IcebergInput"]
