"""docs/connectors/connecting.md: its example runs, and its URLs are accepted."""

import re

from jdbc_sink import JdbcSink
from tests.docs.blocks import DOCS, module_of


def test_the_example_is_shown_as_the_page_says():
    sink = module_of("connectors/connecting.md", with_opening=False).sink
    assert repr(sink) == "JdbcSink('postgresql://db/shop', table='orders')"


def test_every_url_is_accepted():
    urls = re.findall(r"`([\w:+]+://[^`]+)`", (DOCS / "connectors/connecting.md").read_text())
    assert len(urls) > 10
    for url in urls:
        assert "/shop'" in repr(JdbcSink(url, table="orders"))
