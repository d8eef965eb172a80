"""The one form in which an error of the kit leaves a Spark task.

Spark gives the driver only a text, in which the task's error stands between tracebacks. So a task
fails with the text of `mark_task_error`, and the driver looks for it with `find_task_error`:

    <task error Stalled orders 0 3 5>the range made no progress</task error>

That is the name of the error's class, its facts, and a reason in free text.
"""

from __future__ import annotations

import re
from urllib.parse import quote, unquote

_END = "</task error>"
_FACTS = r"((?: [\w.~%:/-]*)*)"
# Spark may cut a long message. The reason then ends with its line.
_REASON = rf"(?:(.*?){_END}|([^\n]*))"


class ErrorInTask(Exception):
    """An error that a task can raise as it is. Its arguments are its facts, and then its reason."""

    def __str__(self) -> str:
        *facts, reason = self.args
        return mark_task_error(type(self), *facts, reason=reason)


def mark_task_error(kind: type[Exception], *facts: object, reason: object) -> str:
    """Return the text with which a task fails.

    The reason is inserted as it is, so an expression of Spark's may also compute it.
    """
    return f"{_write_start(kind, facts)}>{reason}{_END}"


def find_task_error(error: object, kind: type[Exception], *known: object) -> list[str] | None:
    """Return the facts and the reason of a task's error of exactly this class, if there is one.

    Args:
        error: What Spark has raised, its text, or the task's error itself.
        kind: The class to look for.
        known: The first facts, such as an input's name. They must match, and are not returned.
    """
    # An error of Spark's analysis shows the plan, which may have the text of an unraised error.
    if "Analysis" in type(error).__name__:
        return None
    start = re.escape(_write_start(kind, known))
    found = re.search(f"{start}{_FACTS}>{_REASON}", str(error), re.DOTALL)
    if found is None:
        return None
    quoted_facts, whole_reason, cut_reason = found.groups()
    facts = [unquote(fact, errors="surrogatepass") for fact in quoted_facts.split(" ")[1:]]
    return [*facts, cut_reason if whole_reason is None else whole_reason]


def _write_start(kind: type[Exception], facts: tuple[object, ...]) -> str:
    quoted_facts = [quote(str(fact), safe=":/", errors="surrogatepass") for fact in facts]
    return " ".join(["<task error", kind.__name__, *quoted_facts])
