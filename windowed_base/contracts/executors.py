"""How an input or a sink tells `check` what its tasks need on the executors."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from windowed_base.arguments import known_arguments
from windowed_base.contracts.abilities import Ability
from windowed_base.contracts.base import required


@known_arguments
@dataclass(frozen=True, slots=True)
class ExecutorNeeds:
    """What the tasks of a large window need. A check tries the fields in this order.

    Attributes:
        packages: The modules that tasks import, such as "psycopg".
        reads: The driver's local folders or files that tasks read.
        writes: The driver's local folders that tasks write to. They need not exist yet.
        server: What `connect` reaches, for messages and without secrets: "the database db:5432".
        connect: Logs in as a task would, with a short timeout, or raises. It must change nothing.
            It is pickled together with the code of the kit that it needs.
        has_fallback: True if the driver does the work when executors cannot, so a check only warns.
    """

    packages: Sequence[str] = ()
    reads: Sequence[str] = ()
    writes: Sequence[str] = ()
    server: str = ""
    connect: Callable[[], object] | None = field(default=None, repr=False)  # It holds a login.
    has_fallback: bool = False


class UsesExecutors(Ability):
    """An input or a sink that leaves large windows to tasks, which small windows never show."""

    @required
    def executor_needs(self) -> Sequence[ExecutorNeeds]:
        """Return what tasks would need with these settings. Called after `preflight`."""
