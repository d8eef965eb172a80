"""Which variants of a slow test run in `make test-all`. All others run in `make soak`."""

import functools
import itertools

import pytest


def variants(*quick, **values):
    """Parametrize with every combination of `values`, and mark all but the `quick` ones soak."""
    cases = list(itertools.product(*values.values()))
    chosen = [case if isinstance(case, tuple) else (case,) for case in quick]
    assert chosen, "every test has a variant in `make test-all`"
    assert all(case in cases for case in chosen), chosen
    marked = [pytest.param(*case) if case in chosen else soak(*case) for case in cases]
    return pytest.mark.parametrize(tuple(values), marked)


def soak(*values):
    """Return a set of parameters that only `make soak` runs."""
    return pytest.param(*values, marks=pytest.mark.soak)


def quick_tests(*names):
    """Decorate a contract class: all inherited tests but these run only in `make soak`."""

    def decorate(cls):
        assert all(hasattr(cls, name) for name in names), names
        for name in dir(cls):
            if name.startswith("test_") and name not in names:
                setattr(cls, name, pytest.mark.soak(_copy(getattr(cls, name))))
        return cls

    return decorate


def _copy(test):
    # A mark on the inherited function itself would apply to every other subclass too.
    return functools.wraps(test)(lambda *args, **kwargs: test(*args, **kwargs))
