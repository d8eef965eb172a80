"""Exports of banks and spreadsheets, read through a pipeline."""

import pytest

from connectors.files import FileInput
from connectors.files.read_errors import ColumnsMismatch, WrongFormat
from windowed import Pipeline
from windowed.testing import ListSink
from windowlog.log import WindowLog

STATEMENT = b"balance;unit;amount;unit\n10;EUR;2;USD\n"


def read(folder, data, **arguments):
    (folder / "a.csv").write_bytes(data)
    sink = ListSink()
    Pipeline(
        "job",
        inputs={"rows": FileInput(folder, format="csv", quiet_s=0, **arguments)},
        transform=lambda rows: rows,
        sinks={"out": sink},
        log=WindowLog.in_memory(),
    ).run(None, progress=False)
    return sink.rows


def test_a_file_with_only_bad_records_is_not_taken_for_empty(tmp_path):
    data = "id;city\n1;Köln\n".encode("cp1252")
    with pytest.raises(WrongFormat, match=r"a\.csv, line 2.*encoding='cp1252'"):
        read(tmp_path, data)
    assert read(tmp_path, data, encoding="cp1252") == [{"id": 1, "city": "Köln"}]


def test_repeated_names_are_numbered(tmp_path):
    row = {"balance": 10, "unit_1": "EUR", "amount": 2, "unit_2": "USD"}
    assert read(tmp_path, STATEMENT) == [row]


def test_a_schema_must_choose_among_repeated_names(tmp_path):
    with pytest.raises(ColumnsMismatch, match="'unit_2'"):
        read(tmp_path, STATEMENT, schema="amount int, unit string", evolve="any")
    rows = read(tmp_path, STATEMENT, schema="amount int, unit_2 string", evolve="any")
    assert rows == [{"amount": 2, "unit_2": "USD"}]
