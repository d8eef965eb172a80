"""The command line of `copy` as a value, which can be corrected and written out again."""

from __future__ import annotations

import ast
import dataclasses
import json
import keyword
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, TypeAlias

from windowed_copy.job_file import is_secret
from windowlog.words import Fix

Names: TypeAlias = tuple[str, ...]
# (a clause that follows "To", the command)
Offer: TypeAlias = tuple[str, "Line"]

_BOOLEANS = {"true": True, "false": False}
_OPTIONS = {"source_option": "-s", "target_option": "-t"}
# The connectors' arguments that have a flag of the same name.
_OWN_FLAG = {
    "source_option": (
        *("format", "schema", "cursor", "query", "columns", "exclude_columns"),
        *("flatten", "deletes"),
    ),
    "target_option": ("key", "order_by", "allow_empty"),
}


class Mistake(Exception):
    """The command cannot be run as it was typed. `offers` are corrected ones, best first."""

    def __init__(self, text: str, *offers: Offer) -> None:
        super().__init__(text)
        self.offers = offers


@dataclass(frozen=True)
class Line:
    """What the user has typed. Each field after `target` is the flag of its name."""

    source: str = ""
    target: str = ""
    from_table: Names = ()
    table: Names = ()
    exclude: Names = ()
    query: str = ""
    cursor: str = ""
    changes: bool = False
    format: str = ""
    schema: str = ""
    columns: Names = ()
    exclude_columns: Names = ()
    flatten: bool = False
    rename: Names = ()
    key: Names = ()
    order_by: str = ""
    deletes: str = ""
    replace: bool = False
    replace_by: Names = ()
    allow_empty: bool = False
    evolve: bool = False
    source_option: Names = ()
    target_option: Names = ()
    follow: bool = False
    log: str = ""
    name: str = ""
    print: bool = False
    take_over: Names = ()
    if_deleted: str = ""
    start_over: bool = False
    apply: bool = False

    def but(self, **changes: Any) -> Line:
        """Return the line with other flags."""
        return dataclasses.replace(self, **changes)

    def continuing(self) -> Line:
        """Return the line without --start-over and the flags that only go with it."""
        allow_empty = self.allow_empty and self.replaces
        return self.but(start_over=False, apply=False, allow_empty=allow_empty)

    def taking_over(self, names: Sequence[str]) -> Line:
        """Return the line that also names these targets in --take-over."""
        return self.but(take_over=tuple(dict.fromkeys([*self.take_over, *names])))

    @property
    def replaces(self) -> bool:
        """Whether the copy replaces rows, all of them or by groups."""
        return self.replace or bool(self.replace_by)

    @property
    def source_options(self) -> dict[str, Any]:
        """The input's arguments that flags and -s give."""
        flags = {name: getattr(self, name) for name in _OWN_FLAG["source_option"]}
        options = given(**flags, rename=_renamed(self.rename)) | _parsed("-s", self.source_option)
        for name in ("columns", "exclude_columns"):
            if isinstance(options.get(name), str | tuple):
                options[name] = listed(options[name])
        return options

    @property
    def target_options(self) -> dict[str, Any]:
        """The sink's arguments that -t gives."""
        return _parsed("-t", self.target_option)

    def flags(self) -> Iterator[tuple[str, str | None]]:
        """Yield each flag with its value, or with None if it takes none."""
        for field in dataclasses.fields(self)[2:]:
            value = getattr(self, field.name)
            flag = _OPTIONS.get(field.name, f"--{field.name.replace('_', '-')}")
            for each in value if isinstance(value, tuple) else filter(None, [value]):
                yield flag, None if each is True else each

    def typed(self, argument: str) -> list[str]:
        """Return the fields that set a connector's argument: a flag, -s or -t."""
        found = [side for side in _OPTIONS if argument in map(_name_of, getattr(self, side))]
        is_flag = argument in {field.name for field in dataclasses.fields(self)[2:]}
        return found or ([argument] if is_flag and getattr(self, argument) else [])

    def without(self, *arguments: str) -> Line:
        """Return the line without these flags, and without the -s and -t options of that name."""
        defaults = {field.name: field.default for field in dataclasses.fields(self)}
        kept = {
            side: tuple(pair for pair in getattr(self, side) if _name_of(pair) not in arguments)
            for side in _OPTIONS
        }
        return self.but(**kept, **{name: defaults[name] for name in arguments if name in defaults})

    def renamed(self, argument: str, name: str) -> Line:
        """Return the line with another name for a -s or -t option."""
        return self.but(
            **{
                side: tuple(
                    name + pair.removeprefix(argument) if _name_of(pair) == argument else pair
                    for pair in getattr(self, side)
                )
                for side in _OPTIONS
            }
        )

    def fixed(self, fix: Fix) -> Line:
        """Return the line that gives the connectors these arguments, by flags where it can."""
        line, source, target = self, dict(fix.source), dict(fix.target)
        if source.get("primary_key", ()) is None:
            del source["primary_key"]  # The target's mode decides whether --key is one.
        elif target.get("mode") in ("overwrite", "upsert") or "by" in target:
            # The flags for a mode also say how files are read.
            source.pop("scope", None)
            source.pop("on_change", None)
            line = line._in_mode(target.pop("mode", "overwrite"), target.pop("by", ()))
        if source.pop("by_topic", False):
            line = line.but(table=("{topic}",))
        if "primary_key" in source:
            target["key"] = source.pop("primary_key")
        for side, options in zip(_OPTIONS, (source, target), strict=True):
            for path, value in options.items():
                line = line._with(side, path, value)
        return line

    def _in_mode(self, mode: object, by: Any) -> Line:
        kept = tuple(pair for pair in self.target_option if _name_of(pair) not in ("mode", "by"))
        line = self.but(target_option=kept)
        if mode == "upsert":
            return line.without("replace", "replace_by", "allow_empty", "on_conflict")
        groups = tuple(listed(by))
        return line.without("key", "order_by").but(replace=not groups, replace_by=groups)

    def _with(self, side: str, path: str, value: Any) -> Line:
        if isinstance(value, Mapping) and "." not in path:
            line = self
            for entry, each in value.items():
                line = line._with(side, f"{path}.{entry}", each)
            return line
        kept = tuple(pair for pair in getattr(self, side) if not _is_replaced(pair, path))
        if (old := path.removeprefix("rename.")) != path:
            names = self.source_options.get("rename", {}) | {old: value}
            return self.without("rename").but(rename=tuple(f"{k}={v}" for k, v in names.items()))
        if path == "exclude":
            return self.but(exclude=tuple(value))
        if path == "evolve" and value in ("add_columns", "widen"):
            return self.but(**{side: kept}, evolve=True)
        if path in _OWN_FLAG[side]:
            default = getattr(Line, path)
            if value and isinstance(default, tuple):
                value = (",".join(listed(value)),)
            value = bool(value) if isinstance(default, bool) else value
            return self.but(**{side: kept, path: value or default})
        return self.but(**{side: (*kept, f"{path}={_spelled(value)}")})


def given(**values: Any) -> dict[str, Any]:
    """Return the values that are not empty."""
    return {name: value for name, value in values.items() if value}


def listed(names: Any) -> list[str]:
    """Return the columns of `a,b`, or of several such texts."""
    texts = names if isinstance(names, list | tuple) else [names]
    return [name.strip() for text in texts for name in str(text).split(",")]


def _renamed(texts: Names) -> dict[str, str]:
    """Read OLD=NEW, or several such pairs with commas. A name may have a comma too."""
    names: dict[str, str] = {}
    for text in texts:
        for pair in text.split(",") if all("=" in one for one in text.split(",")) else [text]:
            old, _, new = (part.strip() for part in pair.rpartition("="))
            if not (old and new):
                raise Mistake("--rename takes OLD=NEW, as in --rename orderId=order_id.")
            if names.setdefault(old, new) != new:
                raise Mistake(f"--rename gives {old} two names. Keep one of them.")
    return names


def _name_of(pair: str) -> str:
    return pair.partition("=")[0].partition(".")[0]


def _is_replaced(pair: str, path: str) -> bool:
    """Tell whether `path` sets the same. An entry may follow a whole dict, but no other value."""
    own, _, text = pair.partition("=")
    is_above = path.startswith(f"{own}.") and not isinstance(_value(text), dict)
    return is_above or f"{own}.".startswith(f"{path}.")


def _parsed(flag: str, pairs: Names) -> dict[str, Any]:
    """Read NAME=VALUE pairs. `options.sep=;` sets one entry of a dict."""
    options: dict[str, Any] = {}
    for pair in pairs:
        path, equals, text = pair.partition("=")
        name, _, entry = path.partition(".")
        if not equals or not name.isidentifier() or keyword.iskeyword(name):
            raise Mistake(f"{flag} takes NAME=VALUE, as in {flag} evolve=add_columns.")
        if name in options and not (entry and isinstance(options[name], dict)):
            raise Mistake(f"{flag} {name} is given twice. Keep one of them.")
        value = text if is_secret(entry or name, "") else _value(text)
        options[name] = {**options.get(name, {}), entry: value} if entry else value
    return options


def _value(text: str) -> Any:
    """Read a Python literal as such. All else is text, also `00` and `1,5`."""
    if re.match(r"""[\[{('"]|(None|-?(0|[1-9][\d_]*)(\.\d+)?)\Z""", text):
        with suppress(SyntaxError, ValueError, TypeError):
            return ast.literal_eval(text)
    return _BOOLEANS.get(text.lower(), text)


def _spelled(value: object) -> str:
    """Return the plainest text that `_value` reads as this value."""
    value = list(value) if isinstance(value, tuple) else value
    for text in (value, json.dumps(value, ensure_ascii=False, default=str)):
        if isinstance(text, str) and text.isprintable() and _value(text) == value:
            return text
    return repr(value)
