"""The Python file of a pipeline that `copy` has put together.

`copy` runs the text that it prints, so the two cannot differ. What users write enters that text
only as literals, and secrets only as the names of environment variables.
"""

from __future__ import annotations

import ast
import importlib.util
import os
import re
import sys
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from types import ModuleType
from typing import Any

from windowed.pipeline import LOCATED, Pipeline
from windowlog.redaction import as_argument

_WIDTH = 80  # This leaves room for the name in front of a value.
_TEMPLATE = '''\
"""Copy data exactly once. Run this file with `windowed run FILE`."""

{imports}

# To change the rows, add transform=. With the same name and log, it continues the copy.
pipeline = Pipeline(
    {name},
    inputs={inputs},
    sinks={sinks},
    log={log},
    protection={protection},
)
'''
_SAVED = "# Each `windowed copy` replaces this file. For one that you can edit, use --print.\n"


@dataclass(frozen=True)
class Call:
    """A call of a class or function, which is named as PACKAGE.NAME."""

    function: str
    arguments: tuple[Any, ...] = ()
    options: dict[str, Any] = field(default_factory=dict)


class JobFile:
    """A pipeline as text.

    Attributes:
        secrets: The environment variables that the text reads, with their values.
        hidden: The same, with stars for what is secret.
    """

    def __init__(
        self, name: str, inputs: dict[str, Call], sinks: dict[str, Call], log: str, protection: Call
    ) -> None:
        self.secrets: dict[str, str] = {}
        self.hidden: dict[str, str] = {}
        self._imports = {"windowed": {"Pipeline"}}
        parts = {
            "name": _quoted(name),
            "inputs": self._code(inputs, "WINDOWED_SOURCE", 1),
            "sinks": self._code(sinks, "WINDOWED_TARGET", 1),
            "log": self._code(log, "WINDOWED_LOG", 1),
            "protection": self._code(protection, "WINDOWED_TARGET", 1),
        }
        lines = ["import os\n"] * bool(self.secrets) + [
            f"from {package} import {', '.join(sorted(names))}"
            for package, names in sorted(self._imports.items())
        ]
        self.text = _TEMPLATE.format(imports="\n".join(lines), **parts)

    def _code(self, value: Any, variable: str, depth: int, key: object = "") -> str:
        def inner(each: Any, key: object = "") -> str:
            suffix = f"_{key}" if key and not isinstance(each, Call) else ""
            return self._code(each, variable + suffix, depth + 1, key)

        if isinstance(value, Call):
            package, _, name = value.function.partition(".")
            self._imports.setdefault(package, set()).add(name)
            named = [f"{key}={inner(each, key)}" for key, each in value.options.items()]
            return _bracketed(f"{name}(", [*map(inner, value.arguments), *named], ")", depth)
        if isinstance(value, dict):
            pairs = [f"{_quoted(key)}: {inner(each, key)}" for key, each in value.items()]
            return _bracketed("{", pairs, "}", depth)
        if isinstance(value, list | tuple):
            return _bracketed("[", [*map(inner, value)], "]", depth)
        if isinstance(value, str) and is_secret(key, value):
            variable = re.sub(r"[^A-Z0-9]", "_", variable.upper())
            while self.secrets.setdefault(variable, value) != value:
                variable += "_"
            self.hidden[variable] = "***" if is_secret(key, "") else str(as_argument(value))
            return f'os.environ["{variable}"]'
        return _quoted(value)

    def load(self, path: Path) -> Pipeline:
        """Build the pipeline. The commands in its errors name `path`."""
        module = sys.modules[f"{LOCATED}copy"] = ModuleType(f"{LOCATED}copy")
        module.__file__ = str(path)
        before = {name: os.environ[name] for name in self.secrets if name in os.environ}
        os.environ.update(self.secrets)
        try:
            exec(compile(self.text, "<copy>", "exec"), vars(module))
        finally:
            for name in self.secrets:
                del os.environ[name]
            os.environ.update(before)
        pipeline: Pipeline = module.pipeline
        return pipeline

    def save(self, path: Path) -> bool:
        """Replace the file in one step if it differs. Return whether it did."""
        data = (_SAVED + self.text).encode()
        with suppress(FileNotFoundError):
            if path.read_bytes() == data:
                return False
        path.parent.mkdir(parents=True, exist_ok=True)
        temporary = path.with_name(f".{path.name}.{os.getpid()}")
        temporary.write_bytes(data)
        temporary.replace(path)
        # Python would trust its cache for a file of the same size from the same second.
        Path(importlib.util.cache_from_source(str(path.resolve()))).unlink(missing_ok=True)
        return True


def saved_target(path: Path) -> str | None:
    """Return the first argument of a saved job's sink, without running the file."""
    with suppress(OSError, SyntaxError, ValueError):
        for node in ast.walk(ast.parse(path.read_bytes())):
            match node:
                case ast.keyword(
                    "sinks", ast.Dict(values=[ast.Call(args=[ast.Constant(str(place))]), *_])
                ):
                    return place
    return None


def is_secret(name: object, value: str) -> bool:
    """Tell whether an argument is a password or key, or has one in it."""
    return as_argument({name: value}) != {name: value}


def _quoted(value: object) -> str:
    text = repr(value)
    return f'"{text[1:-1]}"' if isinstance(value, str) and '"' not in text else text


def _bracketed(start: str, items: list[str], end: str, depth: int) -> str:
    line, indent = f"{start}{', '.join(items)}{end}", "    " * depth
    if len(indent + line) <= _WIDTH:
        return line
    return "\n".join([start, *(f"{indent}    {item}," for item in items), indent + end])
