"""The errors of the file sink.

KitError
├── FolderTaken        FS1  the folder, or a window in it, is not this sink's to write
├── FolderUnsuitable   FS2  a place that cannot be a sink's folder
├── FrameUnsuitable    FS3  rows that the format or the layout cannot take
├── RowsLost           FS4  a held window's files are not those that its manifest names
├── CountsDiffer       FS5  Spark counted other rows than the files hold
├── FormatUnavailable  FS6  a format or option that the writer at hand does not know
├── ManifestDamaged    FS7  the sink's memory cannot be read
├── TooManyFiles       FS8  a window of more files than a manifest may list
└── RollUpRefused      FS9  published files that are not to be joined
"""

from __future__ import annotations

from windowlog.errors import KitError


class FolderTaken(KitError):
    """Sink {sink} cannot write to {path}: {reason}. Nothing was changed. {remedy}"""

    code = "FS1"


class FolderUnsuitable(KitError):
    """Sink {sink} cannot use the folder {path}: {reason}. Nothing was written. {remedy}"""

    code = "FS2"


class FrameUnsuitable(KitError):
    """Sink {sink} cannot write these rows to {path}: {findings}. Nothing was published. Select,
    rename or cast the columns in the transform."""

    code = "FS3"


class RowsLost(KitError):
    """Sink {sink} cannot publish window {window_id}, because its files do not match the manifest:
    {finding}. No rows were deleted, and later windows wait until this is fixed. {remedy}
    """

    code = "FS4"


class CountsDiffer(KitError):
    """Sink {sink}: Spark wrote {counted} rows of window {window_id}, but the driver finds {found}
    of them in {place}. Nothing was published. Use a folder that the driver and all executors see
    under the same path, then run again to replay the window.
    """

    code = "FS5"


class FormatUnavailable(KitError):
    """Sink {sink} cannot write {format}: {reason}. Nothing was written. {remedy}"""

    code = "FS6"


class ManifestDamaged(KitError):
    """The manifest of sink {sink} in {where} is damaged: {reason}. Nothing was changed. Restore
    this folder and the published folder from the same backup. Without a backup, move this folder
    away and start the pipeline: it prints the `adopt` command that continues after the newest
    published window.
    """

    code = "FS7"


class TooManyFiles(KitError):
    """Sink {sink}: window {window_id} has {count} files, but a manifest lists at most {limit}.
    Nothing was published. Set target_file_bytes= so that fewer tasks write, or choose partition_by=
    columns with fewer distinct values, then run again to replay the window.
    """

    code = "FS8"


class RollUpRefused(KitError):
    """Sink {sink} cannot join the files in {path}: {reason}. Nothing was changed. {remedy}"""

    code = "FS9"


class NotRolledUp(UserWarning):
    """Small files are not joined as they should be, in a run or in part; readers have all rows."""
