"""Input, Sink, Storage and StateStore: the interfaces between the log, the loop and connectors.

Subclass one and implement its `@required` methods. Every other method is an optional hook with a
default. abilities.py has what a connector can add, such as a redo. `windowed.testing` has a test
class for each interface and ability.
`close` is also called after a failure, and must not hide that failure with an error of its own.
"""

from windowlog.contracts.abilities import (
    FollowsSource,
    InfersSchema,
    KnowsColumns,
    MirrorsChanges,
    NeedsWhole,
    ReadsBatches,
    RedoesRuns,
    ReplacesWindows,
    ReportsNews,
    RollsUp,
    StagesBatches,
    StartsOver,
)
from windowlog.contracts.base import (
    Batches,
    Frame,
    Output,
    ProposedChange,
    RollUp,
    Schema,
    required,
)
from windowlog.contracts.input import REJECTS, Input, InputContext, Memory, Original, Recorder
from windowlog.contracts.sink import (
    Sink,
    SinkContext,
    bypassed_hold,
    has_fitting_preflight,
    stages_as_given,
    takes_input_rows,
)
from windowlog.contracts.state import STATE, Checkpoint, Staged, StateContext, StateStore
from windowlog.contracts.storage import Storage
from windowlog.findings import Findings
from windowlog.rows.news import FrameNews, Migration, SinkNews, TableCopy
from windowlog.sink_place import SinkPlace
from windowlog.special_kinds import Special
from windowlog.values import Bounds, Json, Lag, Plan, Seek, Skip
from windowlog.window import Window
from windowlog.wiring import (
    Held,
    InputIdentity,
    RowCounts,
    SinkIdentity,
    StoredRows,
    TargetColumns,
    TargetState,
)

__all__ = [  # noqa: RUF022 (sorted as by `sorted`)
    "Batches",
    "Bounds",
    "Checkpoint",
    "Findings",
    "FollowsSource",
    "Frame",
    "FrameNews",
    "Held",
    "InfersSchema",
    "Input",
    "InputContext",
    "InputIdentity",
    "Json",
    "KnowsColumns",
    "Lag",
    "Memory",
    "Migration",
    "MirrorsChanges",
    "NeedsWhole",
    "Original",
    "Output",
    "Plan",
    "ProposedChange",
    "REJECTS",
    "ReadsBatches",
    "Recorder",
    "RedoesRuns",
    "ReplacesWindows",
    "ReportsNews",
    "RollUp",
    "RollsUp",
    "RowCounts",
    "STATE",
    "Schema",
    "Seek",
    "Sink",
    "SinkContext",
    "SinkIdentity",
    "SinkNews",
    "SinkPlace",
    "Skip",
    "Special",
    "Staged",
    "StagesBatches",
    "StartsOver",
    "StateContext",
    "StateStore",
    "Storage",
    "StoredRows",
    "TableCopy",
    "TargetColumns",
    "TargetState",
    "Window",
    "bypassed_hold",
    "has_fitting_preflight",
    "required",
    "stages_as_given",
    "takes_input_rows",
]
