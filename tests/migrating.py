"""Gives any sink the windows of a table that is being migrated, as a pipeline would."""

from datetime import UTC, datetime, timedelta

import pyarrow

from windowed.testing.sink_story import Story
from windowed_addons.mirrors.changes import with_change_columns
from windowed_base.model.news import FrameNews, Migration, SinkNews, TableCopy
from windowed_base.rows.declared import Declared, with_declared

TYPES = {
    "integer": pyarrow.int32(),
    "bigint": pyarrow.int64(),
    "boolean": pyarrow.bool_(),
    "numeric(8,2)": pyarrow.decimal128(8, 2),
    "numeric(14,4)": pyarrow.decimal128(14, 4),
    "timestamp without time zone": pyarrow.timestamp("us"),
    "timestamp with time zone": pyarrow.timestamp("us", "UTC"),
}


def field(name, kind):
    plain = pyarrow.field(name, TYPES.get(kind, pyarrow.string()))
    return with_declared(plain, Declared("postgresql", kind))


class Follower:
    """Each window goes to a new sink from `make`, which gets `options`."""

    def __init__(self, make, **options):
        self.make, self.options, self.key = make, options, ["id"]
        self.story = Story(sink := make(**options))
        self.story.open(sink).adopt(None, self.story.beginning)
        sink.close()

    def window(self, columns, *rows, is_copied=False, **migration):
        """Log a window. `columns` has the source's type of each, and `rows` their values."""
        window = self.story.window()
        schema = pyarrow.schema(field(*each) for each in columns.items())
        values = pyarrow.Table.from_pylist(
            [dict(zip(columns, r, strict=True)) for r in rows], schema
        )
        time = datetime(2001, 1, 1, tzinfo=UTC) + timedelta(days=window.id)
        more = (["update"], [window.id], [time])
        frame = with_change_columns(values, self.key, *(each * len(rows) for each in more), None)
        copy = TableCopy(window.id, "source", begins=True, ends=False) if is_copied else None
        news = FrameNews(Migration(**migration) if migration else None, copy)
        return window, SinkNews({None: news}), frame

    def prepared(self, window, news, frame):
        """Return a sink that has gone as far as altering its table."""
        sink = self.story.open(self.make(**self.options))
        try:
            sink.held()
            sink.announce(window, news)
            sink.prepare(frame.schema)
        except BaseException:
            sink.close()
            raise
        return sink

    def hold(self, window, news, frame):
        sink = self.prepared(window, news, frame)
        try:
            sink.stage(window, frame)
            sink.hold(window)
        finally:
            sink.close()

    def write(self, columns, *rows, **migration):
        self.hold(*self.window(columns, *rows, **migration))
