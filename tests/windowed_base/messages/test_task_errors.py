"""Every error that leaves a task is found again in Spark's text, with its facts and its reason."""

import importlib
import pickle

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.architecture.source import product
from windowed_base.messages.task_errors import ErrorInTask, find_task_error, mark_task_error


def list_classes():
    for source in product():
        if "ErrorInTask" in source.text:
            module = importlib.import_module(".".join(source.path.with_suffix("").parts))
            for kind in vars(module).values():
                is_own = isinstance(kind, type) and kind.__module__ == module.__name__
                if is_own and issubclass(kind, ErrorInTask):
                    yield kind


KINDS = sorted(list_classes(), key=lambda kind: kind.__name__)
REASON = "row 1 | <b> is 100%41\nand 'more'"


def build_example(kind):
    """Return an error, and how what is found of it begins."""
    if kind.__name__ in ("Undecodable", "Damaged"):
        return kind(("orders", 0, 3, 5)), ["orders", "0", "3", "5"]
    if kind.__name__ == "Stopped":
        problem = importlib.import_module(kind.__module__).Problem("a b", 0, 7, "record", REASON)
        return kind("my input", problem), ["my input"]
    if issubclass(kind, OSError):  # It would take a third argument for a file's name.
        return kind("a b>", REASON), ["a b>", REASON]
    return kind("a b>", 3, REASON), ["a b>", "3"]


def as_from_spark(text):
    return RuntimeError(f"Job aborted\nTraceback:\n  raise failure\nError: {text}\n\tat Task.run")


def test_the_classes_are_found_and_have_different_names():
    assert len({kind.__name__ for kind in KINDS}) == len(KINDS) > 10


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.__name__)
def test_an_error_is_found_as_its_own_class_only(kind):
    error, facts = build_example(kind)
    failure = as_from_spark(error)
    found = find_task_error(failure, kind)
    assert found[: len(facts)] == facts
    assert find_task_error(failure, kind, facts[0]) == found[1:]
    assert find_task_error(failure, kind, facts[0][:-1]) is None
    assert [other for other in KINDS if find_task_error(failure, other)] == [kind]
    assert str(pickle.loads(pickle.dumps(error))) == str(error)


@given(st.lists(st.text(st.characters()), max_size=4), st.text())
def test_any_facts_and_any_reason_come_back(facts, reason):
    text = mark_task_error(OSError, *facts, reason=reason)
    assert find_task_error(as_from_spark(text), OSError) == [*facts, reason]


def test_a_reason_that_spark_has_cut_ends_with_its_line():
    text = mark_task_error(OSError, "load", reason="too long to be whole")
    cut = text[: text.index(" to be")]
    assert find_task_error(as_from_spark(cut), OSError) == ["load", "too long"]


def test_the_plan_in_an_error_of_the_analysis_is_no_failure():
    class AnalysisException(Exception):
        pass

    plan = f"Project [raise_error({mark_task_error(OSError, reason='full')})]"
    assert find_task_error(AnalysisException(plan), OSError) is None
