"""The inputs for Delta Lake and Apache Iceberg tables."""

from .inputs import DeltaInput, IcebergInput

__all__ = ["DeltaInput", "IcebergInput"]
