"""Keeps the user's SQL or function from ending the window's transaction.

What the guard can see is blocked before it runs. Anything else is detected afterwards.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, NoReturn

from sqlalchemy import Connection, event

_CLOSERS = ("close", "invalidate", "detach")


class Ended(Exception):
    """The user's code ended the transaction or, if `prevented`, was blocked from doing so."""

    def __init__(self, *, prevented: bool) -> None:
        super().__init__(prevented)
        self.prevented = prevented


class Aborted(Ended):
    """The user's code suppressed an error that aborted the transaction.

    A COMMIT would now report success and store nothing.
    """

    def __init__(self) -> None:
        super().__init__(prevented=False)


class EndRefused(Exception):
    """Raised inside the user's code when it tries to end the transaction."""

    def __init__(self) -> None:
        super().__init__(
            "This transaction belongs to the sink. Do not commit, roll back or close it."
        )


class Guard:
    """Blocks commit, rollback and close on a SQLAlchemy connection.

    `ends` tells whether a SQL text would end the transaction, `lasts` whether the driver is still
    in the same transaction, and `aborted` whether an error has aborted it.
    """

    def __init__(
        self,
        connection: Connection,
        *,
        ends: Callable[[str], bool],
        lasts: Callable[[], bool],
        aborted: Callable[[], bool] = lambda: False,
    ) -> None:
        self._connection = connection
        self._ends = ends
        self._lasts = lasts
        self._aborted = aborted
        self.tried = False

    def _refuse(self, *_: Any) -> NoReturn:
        self.tried = True
        raise EndRefused

    def _close(self, cause: object = None, *_: Any) -> None:
        """SQLAlchemy itself invalidates a lost connection, and passes the driver's error."""
        if not isinstance(cause, BaseException):
            self._refuse()
        Connection.invalidate(self._connection, cause)

    def _look(self, connection: Any, cursor: Any, statement: str, *_: Any) -> None:
        if self._ends(statement):
            self._refuse()

    @contextmanager
    def around(self) -> Iterator[None]:
        """Guard the block. Raise Ended if it ended the transaction or tried to."""
        listeners: tuple[tuple[str, Any], ...] = (
            ("commit", self._refuse),
            ("rollback", self._refuse),
            ("before_cursor_execute", self._look),
        )
        for name, listener in listeners:
            event.listen(self._connection, name, listener)
        for name in _CLOSERS:
            # SQLAlchemy fires no event before these methods.
            setattr(self._connection, name, self._close)
        try:
            yield
        except Exception as error:
            self._judge(error)
            raise
        finally:
            for name, listener in listeners:
                event.remove(self._connection, name, listener)
            for name in _CLOSERS:
                delattr(self._connection, name)
        self._judge(None)

    def _judge(self, error: Exception | None) -> None:
        if not self._lasts():
            raise Ended(prevented=False) from error
        if self.tried or not self._connection.in_transaction():
            raise Ended(prevented=True) from error
        if error is None and self._aborted():
            raise Aborted
