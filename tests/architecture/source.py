"""The project's own files, read once: what the rules of CONTRIBUTING.md are measured on."""

from __future__ import annotations

import ast
import functools
import gc
import importlib
import subprocess
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).parents[2]
PRODUCT = (
    "windowed_base",
    "windowed_addons",
    "windowlog",
    "connectors",
    "jdbc_sink",
    "file_sink",
    "lake_sink",
    "windowed",
    "windowed_copy",
)
PACKAGES = (*PRODUCT, "samples", "benchmarks", "tests")
CONNECTOR_PACKAGES = ("connectors", "file_sink", "jdbc_sink", "lake_sink")

Function = ast.FunctionDef | ast.AsyncFunctionDef


@dataclass(frozen=True)
class Source:
    """One Python file. `path` is relative to the project."""

    path: Path
    text: str

    @functools.cached_property
    def tree(self) -> ast.Module:
        """Parsed at its first use, because every worker lists the files while it collects."""
        # The garbage collector would go through all trees again and again.
        gc.disable()
        try:
            return ast.parse(self.text)
        finally:
            gc.freeze()
            gc.enable()

    @functools.cached_property
    def nodes(self) -> list[ast.AST]:
        """All nodes of the tree. Walking it costs as much as parsing it."""
        return list(ast.walk(self.tree))

    @property
    def package(self) -> str:
        """The top-level folder it lies in."""
        return self.path.parts[0]

    @property
    def functions(self) -> list[Function]:
        """All of them, methods and inner ones too."""
        return [node for node in self.nodes if isinstance(node, Function)]

    @property
    def public(self) -> list[Function | ast.ClassDef]:
        """The functions and classes that a module offers to others."""
        found = [node for node in self.tree.body if isinstance(node, Function | ast.ClassDef)]
        return [node for node in found if not node.name.startswith("_")]


@functools.cache
def sources() -> tuple[Source, ...]:
    """All Python files that are in the project, or about to be."""
    return tuple(
        _read(path) for path in files() if path.suffix == ".py" and path.parts[0] in PACKAGES
    )


def product() -> list[Source]:
    """The files that are installed."""
    return [source for source in sources() if source.package in PRODUCT]


def connector_names() -> dict[str, list[str]]:
    """Return each public connector, state and mode, with the packages that have it."""
    names: dict[str, list[str]] = {}
    for package in CONNECTOR_PACKAGES:
        for name in importlib.import_module(package).__all__:
            names.setdefault(name, []).append(package)
    return names


@functools.cache
def files() -> tuple[Path, ...]:
    """All files of the project, relative to it: what git knows, and new ones it does not ignore."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    listed = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    if listed.returncode == 0:
        names = {Path(name) for name in listed.stdout.split("\0") if name}
    else:  # an unpacked archive
        names = {path.relative_to(ROOT) for path in ROOT.rglob("*")}
        names = {name for name in names if not any(_made(part) for part in name.parts)}
    return tuple(sorted(name for name in names if (ROOT / name).is_file()))


def _made(part: str) -> bool:
    """Whether a folder of this name holds what was made here."""
    return part in (".venv", ".git", ".run", "build", "dist", "__pycache__") or "cache" in part


def _read(path: Path) -> Source:
    text = (ROOT / path).read_text()
    return Source(path, text)


def none_of(found: list[str]) -> None:
    """Fail with one line for each place that breaks a rule."""
    assert not found, "\n" + "\n".join(found)
