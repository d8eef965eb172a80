"""What a connector tells `windowed copy` about itself. See docs/tasks/connector_packages.md."""

from windowlog.declarations.abilities import (
    DetectsFormat,
    NamesTopics,
    ReadsManyTables,
    WritesManyTables,
)
from windowlog.declarations.base import (
    CopyRequest,
    Declaration,
    SourceDeclaration,
    TargetDeclaration,
)
from windowlog.declarations.command_line import CommandLine, UsageError
from windowlog.declarations.values import Call, EarlierRuns, Frames, LocalPath, Location

__all__ = [
    "Call",
    "CommandLine",
    "CopyRequest",
    "Declaration",
    "DetectsFormat",
    "EarlierRuns",
    "Frames",
    "LocalPath",
    "Location",
    "NamesTopics",
    "ReadsManyTables",
    "SourceDeclaration",
    "TargetDeclaration",
    "UsageError",
    "WritesManyTables",
]
