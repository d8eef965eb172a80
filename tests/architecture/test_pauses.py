"""Every pause ends when its run is stopped."""

import ast

from tests.architecture.source import product

# The pause itself, and the wait for Spark's end after a stop.
ALLOWED = {"windowed_base/retries/waiting.py", "windowed/model/stopping.py"}


def sleeps(node):
    if isinstance(node, ast.ImportFrom):
        return node.module == "time" and any(name.name == "sleep" for name in node.names)
    return (
        isinstance(node, ast.Attribute)
        and node.attr == "sleep"
        and ast.unparse(node.value) == "time"
    )


def test_no_other_code_sleeps():
    found = {
        str(source.path)
        for source in product()
        if not source.path.is_relative_to("windowed/testing") and any(map(sleeps, source.nodes))
    }
    assert found == ALLOWED, "Use windowed_base.retries.waiting.pause."
