"""What a user can do about an error, in the one form that the kit works with.

An error is given its advice in three ways: as sentences in its template or its `remedy=`, as
`choices=`, and as fixes. `KitError` turns each into a `Remedy`, and keeps them in `all_remedies`.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from enum import IntEnum
from typing import TypeAlias

from windowed_base.messages.words import Fix

# (when to choose it, the command or "" for a manual step)
Choice: TypeAlias = tuple[str, str]

# Any connector may pass free text as `remedy=`. These patterns only read it, and change no word.
_SENTENCE_END = re.compile(r"(?<=[.?]) (?=[A-Z])")
_ARGUMENT = re.compile(r"(?<![\w$./'\"-])(?<!-[st] )([a-z_]+)=")
_CLASS = re.compile(r"\b[A-Z][a-z]+(Input|Sink|Storage|Policy)\b")


class Rank(IntEnum):
    """Where a remedy stands in its list. Those before UNCERTAIN neither lose nor repeat a row."""

    SAFE = 1
    # A start-over after which all rows come back.
    SAFE_RELOAD = 2
    # Every record counts once, but the stored rows stay as the earlier configuration made them.
    SAFE_FROM_NOW = 3
    # It is safe under a condition that only the user can check.
    UNCERTAIN = 4
    LOSSY = 5
    DOUBTFUL_RELOAD = 6

    @property
    def is_safe(self) -> bool:
        """Whether the remedy neither loses nor repeats a row."""
        return self < Rank.UNCERTAIN


@dataclass(frozen=True)
class Remedy:
    """One piece of advice. A manual step, such as restoring a backup, has no command and no fix.

    Attributes:
        explanation: What to do, or when to choose the command.
        command: A command of the kit, quoted for a shell.
        rank: What the remedy is known to do to the rows.
        fix: Arguments with which the same job would go on.
        is_listed: Whether the message lists it as a choice, below its sentences.
    """

    explanation: str
    command: str = ""
    rank: Rank = Rank.SAFE
    fix: Fix | None = None
    is_listed: bool = True

    @classmethod
    def from_choice(cls, choice: Choice | Remedy) -> Remedy:
        """Convert an entry of `choices=`. A command that nobody has ranked may lose rows."""
        if isinstance(choice, Remedy):
            return choice
        explanation, command = choice
        return cls(explanation, command, Rank.LOSSY if command else Rank.SAFE)

    @classmethod
    def from_fix(cls, fix: Fix) -> Remedy:
        """Convert arguments that a message advises in its own words."""
        return cls(fix.why, fix=fix, is_listed=False)

    @classmethod
    def from_sentences(cls, text: str) -> list[Remedy]:
        """Convert the sentences that follow a message's first, one by one."""
        sentences = _SENTENCE_END.split(text)
        return [cls(sentence, is_listed=False) for sentence in sentences if sentence]

    @property
    def arguments(self) -> list[str]:
        """The Python arguments that the explanation names, such as "lag_s" for `lag_s=60`."""
        return _ARGUMENT.findall(self.explanation)

    @property
    def needs_program(self) -> bool:
        """Whether it names a Python argument or class, which a command line does not have."""
        return bool(self.arguments or _CLASS.search(self.explanation))
