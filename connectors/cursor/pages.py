"""Calls the user's `fetch`, checks each page, and finds out where the source ends."""

from __future__ import annotations

import logging
from bisect import bisect_right
from collections.abc import Callable, Iterable, Mapping
from http import HTTPStatus
from http.client import HTTPException
from operator import itemgetter
from typing import Any
from urllib.error import HTTPError, URLError

from windowed_base.messages.errors import Outage
from windowed_base.retries.retry import Backoff

from ..decoding.json_values import Unfit
from .errors import BadPage, FetchRefused, FetchUnavailable
from .rows import Row
from .settings import Settings

logger = logging.getLogger("connectors.cursor.pages")

# Many APIs limit the requests of each minute.
_REQUEST_TIMEOUT_S = 60.0
_MAX_PAUSE_S = 10.0
_TRANSIENT_STATUSES = (HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS, *range(500, 600))
_LOGIN_STATUSES = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)
_RETURN_DICTS = "Return a list with a dict for each row, or an empty list if there are no more."


class Pages:
    """Fetches the pages of the input `name`. `after` is always a cursor's value, or None."""

    def __init__(self, fetch: Callable[[Any], object], settings: Settings, name: str) -> None:
        self.cursor = settings.cursor
        self._fetch = fetch
        self._settings = settings
        self._name = name

    def fetch(self, after: Any) -> list[Row]:
        """Return the next page's rows in the schema's types, in strictly rising order."""
        rows = []
        previous = after
        for number, fetched in enumerate(self._fetch_with_retries(after), 1):
            row = self._convert(fetched, number, after)
            value = row[self.cursor]
            if value is None:
                reason = f"row {number} has no value for the cursor {self.cursor}"
                raise self._bad_page(after, reason, "Use a cursor that every row has.")
            if previous is not None and value <= previous:
                raise self._out_of_order(after, number, value, previous)
            rows.append(row)
            previous = value
        return rows

    def _fetch_with_retries(self, after: Any) -> list[object]:
        source = self._settings.source
        backoff = Backoff(_REQUEST_TIMEOUT_S, source, logger, max_pause_s=_MAX_PAUSE_S)
        while True:
            try:
                return self._as_list(self._fetch(after), after)
            except Exception as error:
                status = _http_status(error)
                if status is None and not _is_connection_error(error):
                    raise
                if isinstance(error, HTTPError):
                    error.close()
                if status is not None and status not in _TRANSIENT_STATUSES:
                    refused = FetchRefused(
                        input=self._name, source=source, call=_call(after), status=status
                    )
                    outage = Outage.LOGIN if status in _LOGIN_STATUSES else None
                    raise refused.may_be(outage) from error
                reason = _name_failure(error) if status is None else f"HTTP status {status}"
                if not backoff.wait(reason):
                    waited_s = round(backoff.elapsed_s)
                    raise FetchUnavailable(
                        input=self._name, source=source, waited_s=waited_s, reason=reason
                    ) from error

    def _as_list(self, page: object, after: Any) -> list[object]:
        if not isinstance(page, Iterable) or isinstance(page, Mapping | str | bytes):
            raise self._bad_page(after, f"its type is {type(page).__name__}", _RETURN_DICTS)
        return list(page)

    def _convert(self, fetched: object, number: int, after: Any) -> Row:
        if not isinstance(fetched, Mapping):
            reason = f"the type of row {number} is {type(fetched).__name__}"
            raise self._bad_page(after, reason, _RETURN_DICTS)
        try:
            return self._settings.rows.convert(fetched)
        except Unfit as unfit:
            why = str(unfit).strip()
            reason = f"in row {number}, {why[1:]}" if why[0] == "." else f"row {number} {why}"
            remedy = "Correct the schema, or convert or remove that field in fetch()."
            raise self._bad_page(after, reason, remedy) from None

    def _out_of_order(self, after: Any, number: int, value: Any, previous: Any) -> BadPage:
        reason = f"row {number} has {self.cursor} {_shown(value)}"
        if number == 1:
            reason += ", which is not after that position"
            remedy = f"Return only rows whose {self.cursor} is greater than `after`."
        elif value == previous:
            reason += ", like the row before it"
            remedy = "Use a cursor that is unique, or a page that ends between them would lose one."
        else:
            reason += f", but the row before it has {_shown(previous)}"
            remedy = (
                f"Ask the source for its rows in rising order of {self.cursor}. Sorting or"
                " reversing the page in fetch() is not enough: the page must have the oldest rows"
                " after the position, or the older rows are lost without an error."
            )
        return self._bad_page(after, reason, remedy)

    def _bad_page(self, after: Any, reason: str, remedy: str) -> BadPage:
        return BadPage(input=self._name, call=_call(after), reason=reason, remedy=remedy)


def _call(after: Any) -> str:
    return f"fetch(after={_shown(after)})"


def _shown(value: Any) -> str:
    return repr(value) if isinstance(value, str) else str(value)


def _http_status(error: Exception) -> int | None:
    """Return the status in an error of urllib, requests or httpx, if it has one."""
    if isinstance(error, HTTPError):
        return error.code
    status = getattr(getattr(error, "response", None), "status_code", None)
    return status if isinstance(status, int) else None


def _is_connection_error(error: Exception) -> bool:
    """Know the errors of urllib and requests, and those of httpx, which are no OSErrors."""
    return isinstance(error, OSError | HTTPException) or any(
        base.__name__ == "TransportError" and base.__module__.startswith("httpx")
        for base in type(error).__mro__
    )


def _name_failure(error: Exception) -> str:
    """Name only the error's class, because its text may quote a URL with a key in it."""
    if isinstance(error, URLError) and isinstance(error.reason, Exception):
        return type(error.reason).__name__
    return type(error).__name__


class Backlog:
    """The rows after a position, up to the place where the source is first seen to end.

    Nothing is fetched beyond that place, so a run ends although its source keeps growing.
    """

    def __init__(self, pages: Pages, after: Any) -> None:
        self._pages = pages
        self._restart(after)

    def _restart(self, after: Any) -> None:
        self._start = after
        self._rows: list[Row] = []  # What was fetched after `_start`.
        self._has_ended = False
        self._last_value = after
        # The argument and the size of the newest page.
        self._last_page: tuple[Any, int] | None = None
        self._full_sizes: set[int] = set()

    def peek(self, after: Any, count: int) -> list[Row]:
        """Return the first `count` rows after a value, or all that are left."""
        passed = self._count_up_to(after)
        if passed is None:
            self._restart(after)
        else:
            del self._rows[:passed]
            self._start = after
        while len(self._rows) < count and not self._has_ended:
            self._fetch_page()
        return self._rows[:count]

    def count_after(self, after: Any) -> int | None:
        """Count the rows after a value without fetching, or return None if that is unknown."""
        passed = self._count_up_to(after)
        return len(self._rows) - passed if self._has_ended and passed is not None else None

    def _count_up_to(self, value: Any) -> int | None:
        """Count the fetched rows up to a value, or return None if it lies outside of them."""
        if value == self._start:
            return 0
        if value is None:
            return None
        cursor = self._pages.cursor
        count = bisect_right(self._rows, value, key=itemgetter(cursor))
        return count if count and self._rows[count - 1][cursor] == value else None

    def _fetch_page(self) -> None:
        page = self._pages.fetch(self._last_value)
        if not page or self._has_last_page_grown():
            self._has_ended = True
            return
        self._rows += page
        self._last_page = self._last_value, len(page)
        self._last_value = page[-1][self._pages.cursor]

    def _has_last_page_grown(self) -> bool:
        """Tell whether the newest page was the source's end when it was fetched.

        A busy source never gives an empty page, and a short page need not be the last one. But if
        the same request now reaches further, then it had lacked rows and not room.
        """
        if self._last_page is None:
            return False
        after, size = self._last_page
        if size in self._full_sizes:
            return False
        again = self._pages.fetch(after)
        if again and again[-1][self._pages.cursor] > self._last_value:
            return True
        self._full_sizes.add(size)
        return False
