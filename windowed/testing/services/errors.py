"""The errors of the service starters.

KitError
├── ServiceUnavailable  WD19  Java, or the service's jars or programs, are missing
└── ServiceFailed       WD20  a daemon exited or did not respond in time
"""

from __future__ import annotations

from windowed_base.messages.errors import KitError


class ServiceUnavailable(KitError):
    """{service} cannot be started on this machine: {reason}. {remedy} Nothing was left running."""

    code = "WD19"


class ServiceFailed(KitError):
    """The {daemon} {reason}. Look for the cause in {log}, fix it and try again. The file ends with:
    {lines}
    """

    code = "WD20"
