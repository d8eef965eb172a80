"""The examples in docstrings run, and the main classes have all their sections."""

import doctest
import importlib
import inspect
import pkgutil

import pytest

from tests.architecture.source import product

MODULES = [
    ".".join(source.path.with_suffix("").parts).removesuffix(".__init__")
    for source in product()
    if ">>> " in source.text
]
EXAMPLES = [
    test
    for module in MODULES
    for test in doctest.DocTestFinder().find(importlib.import_module(module))
    if test.examples
]


@pytest.mark.parametrize("example", EXAMPLES, ids=lambda test: test.name)
def test_the_example_prints_what_it_shows(example, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    report = []
    runner = doctest.DocTestRunner(verbose=False, optionflags=doctest.ELLIPSIS)
    assert not runner.run(example, out=report.append).failed, "".join(report)


@pytest.mark.parametrize(
    "name",
    [
        "connectors.FileInput",
        "connectors.KafkaInput",
        "connectors.KafkaSink",
        "file_sink.FileSink",
        "file_sink.FileState",
        "jdbc_sink.JdbcSink",
        "lake_sink.DeltaSink",
        "lake_sink.IcebergSink",
        "windowed.Pipeline",
        "windowed.RetryPolicy",
        "windowlog.WindowLog",
    ],
)
def test_a_main_class_documents_its_arguments_and_errors_and_has_an_example(name):
    kind = pkgutil.resolve_name(name)
    text = inspect.getdoc(kind)
    assert "\nArgs:\n" in text
    assert "\nRaises:\n" in text
    assert ">>> " in text
