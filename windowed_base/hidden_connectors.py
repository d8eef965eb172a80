"""The kit's package `connectors`, for a project whose own module has taken that name.

The path below makes this module a package with the same submodules. It is a module of its own, so
that an executor can import what the driver has pickled under this name.
"""

import os

from windowed_base.packages import KIT_ROOT

__path__ = [os.path.join(KIT_ROOT, "connectors")]
