"""Copy lines from one folder to another, in order and exactly once."""

from samples.passthrough.copying import build, written

__all__ = ["build", "written"]
