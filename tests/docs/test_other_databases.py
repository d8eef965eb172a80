"""docs/connectors/other_databases.md: its example runs through the generic loader."""

from sqlalchemy import make_url

from tests.docs.blocks import DOCS
from tests.docs.openings import opening_of, run_example
from tests.jdbc_sink.generic.conftest import Elephant


def test_the_example_works_on_a_dialect_that_the_kit_does_not_know(
    postgresql_url, monkeypatch, capfd
):
    url = make_url(postgresql_url).set(drivername=Elephant.name)
    monkeypatch.setenv("DATABASE_URL", url.render_as_string(hide_password=False))
    opening = opening_of((DOCS / "connectors/other_databases.md").read_text())
    assert "DATABASE_URL" in opening
    run_example(opening, capfd)
