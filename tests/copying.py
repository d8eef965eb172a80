"""A pipeline without a transform, whose source may have other columns in each window."""

import pyarrow

from windowed import Pipeline
from windowed.testing import RowsInput
from windowed_base.model.wiring import InputIdentity


class Tables(RowsInput):
    """Each window is a table, or a dict of columns. `target` is what the last run's sink said."""

    def __init__(self, *tables):
        super().__init__([], schema="unused string")
        for table in tables:
            self.add(table)

    def add(self, table):
        self.windows.append(pyarrow.table(table))

    def identity(self):
        return InputIdentity("tables", "memory")

    def open(self, context):
        super().open(context)
        self.target = context.target()

    def read(self, plan, skips):
        return self.windows[plan.parts[0].detail["at"]] if plan.parts else self.windows[-1][:0]


def pipeline(source, sink, folder, **more):
    return Pipeline("job", inputs={"rows": source}, sinks={"out": sink}, log=folder / "log", **more)


def copy(source, sink, folder, **more):
    return pipeline(source, sink, folder, **more).run(progress=False)


def start_over(source, sink, folder):
    return pipeline(source, sink, folder).start_over(apply=True)
