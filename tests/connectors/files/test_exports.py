"""Exports of banks and spreadsheets, read through a pipeline."""

import pytest

from connectors.files import FileInput
from connectors.files.read_errors import BadFileRecord, ColumnsMismatch, WrongFormat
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


def test_a_summary_above_the_table_leads_to_skip_rows(tmp_path):
    data = b"item,amount\nopening,1\ncredits,2\nclosing,3\n\nid,text,amount\n1,Pay,2\n"
    with pytest.raises(BadFileRecord, match=r"line 6.*skipRows"):
        read(tmp_path, data)
    assert read(tmp_path, data, options={"skipRows": 5}) == [{"id": 1, "text": "Pay", "amount": 2}]


@pytest.mark.parametrize("day", [b"32.12.2026", b"24.12.26"])
def test_dates_that_stay_text_are_pointed_out(tmp_path, capsys, day):
    read(tmp_path, b"zip;day\n01067;" + day + b"\n")
    told = capsys.readouterr().err
    assert "'day' is a string because" in told
    assert "'zip'" not in told
