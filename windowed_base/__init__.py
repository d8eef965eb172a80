"""What all packages of the kit share, with a folder for each kind of thing."""

import logging

from windowed_base import _numpy_check  # noqa: F401

__all__: list[str] = []

# The shared modules log under this name, which the manual gives.
logging.getLogger("windowlog").addHandler(logging.NullHandler())
