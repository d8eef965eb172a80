"""Finds a test that catches each mutant: first alone and briefly, and then in groups."""

from collections import Counter, defaultdict
from functools import cache
from typing import NamedTuple

# Most mutants fail within this time, if they meet the right tests first.
_FIRST_ROUND_S = 2
# The usual time of a test that has not been timed. It may have to start a server or Spark.
UNTIMED_S = 30
# Survivors of the first round are planted together, because hardly any of them fails a test.
_GROUP_SIZE = 60


class Record(NamedTuple):
    """How long a test takes without a fault, and the statements that it executes in each file."""

    seconds: float
    statements: dict[str, frozenset[int]]

    def executes(self, mutant):
        return mutant.statement in self.statements.get(mutant.path, ())


def record_of(outcome):
    statements = outcome.statements.items()
    return Record(outcome.seconds, {path: _shared_set(*lines) for path, lines in statements})


@cache
def _shared_set(*lines):
    """Thousands of tests execute the same lines of a file, and a small process forks sooner."""
    return frozenset(lines)


class Trials:
    """Tries mutants on the tests of `records`. `nearest` has each file's nearest tests."""

    def __init__(self, forks, records, nearest):
        self._forks = forks
        self._records = dict(sorted(records.items()))
        self._nearest = nearest

    def try_alone(self, mutant, likely=None):
        """Return the test that catches the mutant in the first round, or None.

        The test `likely` comes first. If it has no record, it must pass without the mutant.
        """
        has_failed = likely and self._first_failure([mutant], [likely])
        if has_failed and (likely in self._records or not self._first_failure([], [likely])):
            return likely
        chosen = []
        total_s = 0
        for test in self._most_different_first(mutant):
            if total_s < _FIRST_ROUND_S:
                chosen.append(test)
                total_s += self._records[test].seconds
        return self._first_failure([mutant], chosen)

    def try_together(self, group):
        """Run all tests of these mutants, and return each mutant's catcher.

        A survivor has None. A mutant that fails a test only together with others, such as the
        second of two safeguards, is left out of the result, and must be tried in another group.
        """
        planted = list(group)
        catchers = {}
        tests_of = {mutant.name: self._tests_of(mutant) for mutant in group}
        done = set()
        # The tests run in the order of their names, because those of a file share fixtures.
        while tests := sorted({test for one in planted for test in tests_of[one.name]} - done):
            failed = self._first_failure(planted, tests)
            if failed is None:
                break
            done.update(tests[: tests.index(failed)])
            culprit = self._last_needed(planted, failed)
            if culprit is None:
                done.add(failed)
                continue
            planted.remove(culprit)
            if self._first_failure([culprit], [failed]):
                catchers[culprit.name] = failed
        return catchers | {mutant.name: None for mutant in planted}

    def _last_needed(self, planted, test):
        """Bisect for a mutant without which the test passes. None if the mutants are not why."""
        if not self._first_failure(planted, [test]) or self._first_failure([], [test]):
            return None
        passing, failing = 0, len(planted)
        while failing - passing > 1:
            middle = (passing + failing) // 2
            if self._first_failure(planted[:middle], [test]):
                failing = middle
            else:
                passing = middle
        return planted[passing]

    def _tests_of(self, mutant):
        """Return the nearest tests that execute the mutant's statement, and some of the others.

        Thousands of others run a pipeline. One stands for all that take its path through the file.
        """
        nearest = []
        others = {}
        for test, record in self._records.items():
            if not record.executes(mutant):
                continue
            if test.startswith(self._nearest[mutant.path]):
                nearest.append(test)
            else:
                others.setdefault(record.statements[mutant.path], test)
        return [*nearest, *others.values()]

    def _most_different_first(self, mutant):
        """Order the tests of a mutant.

        The quickest test of each path through the mutant's function comes first, then that of each
        path through its file, then the second quickest of each, and so on.
        """
        paths_in_function = set()
        paths_in_file = Counter()
        ranks = {}
        for test in sorted(self._tests_of(mutant), key=lambda test: self._records[test].seconds):
            in_file = self._records[test].statements[mutant.path]
            in_function = in_file.intersection(mutant.function_lines)
            paths_in_file[in_file] += 1
            ranks[test] = paths_in_file[in_file] if in_function in paths_in_function else 0
            paths_in_function.add(in_function)
        return sorted(ranks, key=ranks.get)

    def _first_failure(self, mutants, tests):
        untimed = Record(UNTIMED_S, {})
        usual_s = {test: self._records.get(test, untimed).seconds for test in tests}
        return self._forks.first_failure(mutants, usual_s)


def groups_of(mutants):
    """Group mutants of neighbouring files. Each statement has at most one in a group."""
    numbers = Counter()
    layers = defaultdict(list)
    for mutant in sorted(mutants, key=lambda mutant: (mutant.path, mutant.line)):
        numbers[mutant.path, mutant.statement] += 1
        layers[numbers[mutant.path, mutant.statement]].append(mutant)
    return [
        layer[start : start + _GROUP_SIZE]
        for layer in layers.values()
        for start in range(0, len(layer), _GROUP_SIZE)
    ]
