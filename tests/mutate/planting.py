"""Changes the code of functions that are already imported. No file of the project is changed.

Every reference to a function sees its new code, but a new Python process does not.
"""

import ast
import builtins
import gc
import inspect
from collections import Counter, defaultdict
from importlib import import_module
from pathlib import Path
from types import CodeType, FunctionType

from cosmic_ray.exceptions import CosmicRayTestingException

from tests.mutate.mutants import mutated_source

_PROBE = "_note_statement"


class Functions:
    """The functions of these files, as this process has them."""

    def __init__(self, paths):
        modules = {
            path: import_module(path.removesuffix(".py").replace("/", ".")) for path in paths
        }
        self._files = {path: module.__file__ for path, module in modules.items()}
        self._sources = {path: Path(file).read_text() for path, file in self._files.items()}
        self._originals = {path: self._compile(path, self._sources[path]) for path in paths}
        self._by_place = defaultdict(list)
        gc.unfreeze()  # `get_objects` leaves out what is frozen.
        for found in gc.get_objects():
            if type(found) is FunctionType:
                self._by_place[_place_of(found.__code__)].append(found)
        gc.freeze()

    def plant(self, mutants):
        """Put these faults into their functions."""
        # Cosmic Ray puts this name into an `except` that is to catch nothing.
        builtins.CosmicRayTestingException = CosmicRayTestingException
        for path in {mutant.path for mutant in mutants}:
            self._replace(path, mutated_source([one for one in mutants if one.path == path]))

    def watch(self, note):
        """Call `note((path, line))` before each statement of a function."""
        setattr(builtins, _PROBE, note)
        for path, source in self._sources.items():
            self._replace(path, _with_probes(path, source))

    def _replace(self, path, source):
        for key, code in self._compile(path, source).items():
            for function in self._by_place[_place_of(self._originals[path][key])]:
                function.__code__ = _with_cells_of(function, code)

    def _compile(self, path, source):
        """Return the code of each function by name and number. A property can have two."""
        numbers = Counter()
        codes = {}
        for code in _functions_in(compile(source, self._files[path], "exec", dont_inherit=True)):
            numbers[code.co_qualname] += 1
            codes[code.co_qualname, numbers[code.co_qualname]] = code
        return codes


def _place_of(code):
    return code.co_filename, code.co_qualname, code.co_firstlineno


def _with_cells_of(function, code):
    """Python refuses other cells, and a method loses its cell with its only use of `super()`."""
    return code.replace(co_freevars=function.__code__.co_freevars)


def _functions_in(code):
    """Yield the functions and methods. Each contains the code of the functions nested in it."""
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            has_type_parameters = constant.co_name.startswith("<generic parameters of ")
            if constant.co_flags & inspect.CO_NEWLOCALS and not has_type_parameters:
                yield constant
            else:  # The body of a class, or the scope that Python puts around a generic definition.
                yield from _functions_in(constant)


def _with_probes(path, source):
    tree = ast.parse(source)
    functions = [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)]
    for node in {inner for function in functions for inner in ast.walk(function)}:
        for name in ("body", "orelse", "finalbody"):
            if isinstance(block := getattr(node, name, None), list):
                setattr(node, name, [new for old in block for new in (_probe(path, old), old)])
    return ast.fix_missing_locations(tree)


def _probe(path, statement):
    place = ast.Constant((path, statement.lineno))
    call = ast.Call(ast.Name(_PROBE, ast.Load()), [place], [])
    return ast.copy_location(ast.Expr(call), statement)
