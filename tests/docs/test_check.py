"""docs/operating/check.md: the example that follows its opening."""

from tests.docs.blocks import module_of


def test_a_batch_job_is_checked_without_creating_its_database(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    findings = module_of("operating/check.md", with_opening=False).findings
    assert "would create table orders" in str(findings)
    assert not list(tmp_path.iterdir())
