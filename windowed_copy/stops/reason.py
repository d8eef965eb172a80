"""Shortens an error to the one line with which a stop of `copy` begins."""

from __future__ import annotations

import re

from windowed.errors import LogMismatch
from windowed.recovery.offers import NO_SAFE_COMMAND
from windowed_addons.copies.declarations import UsageError
from windowed_base.messages.errors import BadArgument, KitError, UnknownArgument
from windowed_base.messages.redaction import redacted

# These find advice for a Python program: an argument such as `lag_s=`, or the name of a class.
_ARGUMENT = re.compile(r"(?<![\w$./'\"-])(?<!-[st] )([a-z_]+)=")
_CLASS = re.compile(r"\b[A-Z][a-z]+(Input|Sink|Storage|Policy)\b")


def describe_reason(error: Exception, *, is_brief: bool, caveat: str = "") -> str:
    """Say in one line what happened and, unless `is_brief`, what to do. Add a caveat, if any."""
    text = _describe_error(error, is_brief=is_brief)
    if code := _code_of(error):
        return " ".join(filter(None, [text, caveat, f"[{code}]"]))
    return text


def _code_of(error: Exception) -> str:
    if isinstance(error, UsageError):
        return BadArgument.code
    return error.code if isinstance(error, KitError) else ""


def _describe_error(error: Exception, *, is_brief: bool) -> str:
    if isinstance(error, UsageError):
        return str(error)
    if not isinstance(error, KitError):
        return f"The copy failed: {' '.join(redacted(error).split()) or type(error).__name__}"
    if isinstance(error, LogMismatch) and not error.values.get("unfinished"):
        values = error.values
        text = f"An earlier copy wrote {values['targets']}, but its log is not in {values['where']}"
        if values.get("log_nearby"):
            return f"{text}. It is in {values['log_nearby']}."
        return (
            f"{text}. If it is elsewhere, use that copy's working directory or --log. Only a second"
            " source needs a --name of its own."
        )
    if is_brief and (isinstance(error, UnknownArgument) or not isinstance(error, BadArgument)):
        return error.summary
    advice = _list_advice(error, names_options=not is_brief)
    sentences = [error.summary, *advice]
    return " ".join(sentence for sentence in sentences if sentence)


def _list_advice(error: KitError, *, names_options: bool) -> list[str]:
    """Return the error's sentences of advice, without those that are meant for a Python program.

    With `names_options`, a last sentence lists the arguments that those sentences have named.
    """
    sentences = re.split(r"(?<=[.?]) (?=[A-Z])", error.sequel)
    for purpose, command in error.choices:
        if (not command and purpose != NO_SAFE_COMMAND) or " adopt " in command:
            single_line = " ".join(purpose.split())
            sentences.append(f"{capitalize_first(single_line)}.")
    advice = []
    options = []
    for sentence in sentences:
        arguments = _ARGUMENT.findall(sentence)
        options += arguments
        if not arguments and not _CLASS.search(sentence):
            advice.append(sentence)
    if options and names_options:
        option_list = ", ".join(dict.fromkeys(options))
        advice.append(f"With -s or -t, you can also set: {option_list}.")
    return advice


def capitalize_first(text: str) -> str:
    """Put the first letter in upper case, and leave the others as they are."""
    return text[:1].upper() + text[1:]
