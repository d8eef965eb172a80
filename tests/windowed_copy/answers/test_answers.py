"""A query has the same answer in a copy as in its source, or the run has said why it cannot."""

import re
import warnings

import pytest

from tests.windowed_copy.answers import ends
from tests.windowed_copy.answers.columns import DATABASES
from tests.windowed_copy.answers.exceptions import reason_to_differ
from tests.windowed_copy.answers.queries import find_differences

FILES = {"json": ends.write_json, "csv": ends.write_csv, "parquet_files": ends.write_parquet}
WAYS = {"cursor": "--cursor id", "replace": "--replace"}
SOURCES = [
    *FILES,
    "kafka",
    *(f"{database}-{way}" for database in DATABASES for way in WAYS),
    "postgresql-changes",
]


def make_source(request, name):
    if name in FILES:
        return ends.RecordSource("in/", FILES[name])
    if name == "kafka":
        broker = request.getfixturevalue("broker")
        topic = broker.create()

        def send(_, rows):
            for row in rows:
                broker.send(topic, ends.as_json(row).encode())

        return ends.RecordSource(f"kafka://{broker.bootstrap}/{topic}", send)
    database, _, way = name.partition("-")
    if way == "changes":
        return ends.TableSource(database, request.getfixturevalue("source"), "--changes")
    return ends.TableSource(database, ends.create_database(request, database, "app"), WAYS[way])


def copy_two_days(copy, origin, target):
    """Return all that the two runs have said."""
    address, flags = origin.arguments
    said = []
    with warnings.catch_warnings(record=True) as given:
        warnings.simplefilter("always")
        for day in range(2):
            origin.add_day(day)
            copy(f"{address} {target.arguments} {flags}")
            said.append(copy.said)
    return "\n".join([*said, *(str(warning.message) for warning in given)])


@pytest.mark.slow
@pytest.mark.sample(len(SOURCES) * len(ends.TARGETS))
@pytest.mark.parametrize("target_kind", ends.TARGETS)
@pytest.mark.parametrize("source_kind", SOURCES)
def test_queries_agree_after_the_second_day(request, copy, source_kind, target_kind):
    origin = make_source(request, source_kind)
    target = ends.Target(request, target_kind)
    said = copy_two_days(copy, origin, target)

    faults = {}
    with origin.querying() as run_in_source, target.querying() as run_in_copy:
        for column in origin.columns:
            differences = find_differences(column, run_in_source, run_in_copy)
            reason = reason_to_differ(column.name, origin.family, target_kind)
            if differences and not reason:
                faults[column.name] = differences
            elif reason and not differences:
                faults[column.name] = "It agrees, but is listed as an exception."
            elif reason and not re.search(rf"\b{column.name}\b.*{reason}", said):
                faults[column.name] = f"The run did not say {reason!r}."
    assert not faults, f"{faults}\n{said}"
