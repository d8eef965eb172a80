"""Lists the faults that Cosmic Ray's operators, and two of our own, can plant in a file."""

import difflib
import hashlib
from collections import Counter
from dataclasses import dataclass

from cosmic_ray.ast import ast_nodes, get_ast
from cosmic_ray.mutating import mutate_code
from cosmic_ray.operators.operator import Operator
from cosmic_ray.plugins import get_operator
from parso.python.tree import Keyword


class RemoveCall(Operator):
    """Removes a statement that only calls something, such as a sync or a fence."""

    def mutation_positions(self, node):
        is_statement = node.type == "atom_expr" and node.parent.type == "simple_stmt"
        if is_statement and not node.get_code(include_prefix=False).startswith("logger.debug"):
            yield node.start_pos, node.end_pos

    def mutate(self, node, index):
        return Keyword("pass", node.start_pos, node.get_first_leaf().prefix)

    @classmethod
    def examples(cls):
        return ()


class RemoveCondition(Operator):
    """Removes one of the operands of `and` or `or`."""

    def mutation_positions(self, node):
        if node.type in ("and_test", "or_test"):
            yield from ((operand.start_pos, operand.end_pos) for operand in node.children[::2])

    def mutate(self, node, index):
        prefix = node.get_first_leaf().prefix
        first = max(2 * index - 1, 0)
        del node.children[first : first + 2]
        node.get_first_leaf().prefix = prefix
        return node

    @classmethod
    def examples(cls):
        return ()


# Cosmic Ray has up to eleven replacements for one operator, such as `<<` for `+`. Almost any test
# catches those, and they would fill the sample. These are the slips that a person makes.
_BINARY = "Add_Sub Sub_Add Mul_Div BitOr_BitAnd BitAnd_BitOr"
_COMPARISONS = "Lt_LtE LtE_Lt Gt_GtE GtE_Gt Eq_NotEq NotEq_Eq Is_IsNot IsNot_Is"
_OTHERS = """
    AddNot ReplaceUnaryOperator_Delete_Not ReplaceAndWithOr ReplaceOrWithAnd ReplaceTrueWithFalse
    ReplaceFalseWithTrue ReplaceBreakWithContinue ReplaceContinueWithBreak NumberReplacer
    ExceptionReplacer ZeroIterationForLoop
"""
_NAMES = [
    *(f"ReplaceBinaryOperator_{name}" for name in _BINARY.split()),
    *(f"ReplaceComparisonOperator_{name}" for name in _COMPARISONS.split()),
    *_OTHERS.split(),
]
_OPERATORS = [*(get_operator(f"core/{name}")() for name in _NAMES), RemoveCall(), RemoveCondition()]


@dataclass(frozen=True)
class Mutant:
    """One planted fault.

    Attributes:
        name: Stays the same when other lines of the file change.
        lines: The changed line, and then the earlier lines of its statement.
        function_lines: The body of its function. Empty for code that runs during the import.
    """

    name: str
    path: str
    source: str
    operator: Operator
    occurrence: int
    lines: range
    function_lines: range

    def mutated(self):
        return mutate_code(self.source, self.operator, self.occurrence)

    def describe(self):
        changes = difflib.unified_diff(self.source.splitlines(), self.mutated().splitlines(), n=0)
        lines = [f"    {line[0]} {line[1:].strip()}" for line in changes if line[0] != "@"]
        # The first two lines of a diff name the files.
        return "\n".join([f"{self.path}:{self.lines[0]} ({self.name})", *lines[2:]])


def mutants_of(path, source):
    nodes = list(ast_nodes(get_ast(source)))
    source_lines = source.splitlines()
    repeats = Counter()
    for operator in _OPERATORS:
        places = [(node, at[0]) for node in nodes for at, _ in operator.mutation_positions(node)]
        for occurrence, (node, line) in enumerate(places):
            if _only_declares(node):
                continue
            key = path, type(operator).__name__, source_lines[line - 1]
            repeats[key] += 1
            yield Mutant(
                name=hashlib.sha256(repr((key, repeats[key])).encode()).hexdigest()[:8],
                path=path,
                source=source,
                operator=operator,
                occurrence=occurrence,
                lines=range(line, _statement_of(node).start_pos[0] - 1, -1),
                function_lines=_function_lines(node),
            )


def _lineage(node):
    while node.parent is not None:
        yield node
        node = node.parent


def _statement_of(node):
    return next(part for part in _lineage(node) if part.parent.type in ("suite", "file_input"))


def _function_lines(node):
    for part in _lineage(node):
        if part.type == "suite" and part.parent.type == "funcdef":
            return range(part.start_pos[0] + 1, part.end_pos[0])
    return range(0)


def _only_declares(node):
    """Tell whether the node is in a type annotation, or in a decorator such as `dataclass(…)`."""
    for part in _lineage(node):
        before = part.get_previous_sibling()
        is_type = before == "->" or (before == ":" and part.parent.type in ("annassign", "tfpdef"))
        if is_type or part.type == "decorator":
            return True
    return False
