"""What a checkpoint's record says: the files and layers of a saved state."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from windowed_base.contracts import Checkpoint
from windowed_base.model.expiry import StateClock


@dataclass(frozen=True, slots=True)
class SavedFile:
    """One file of a saved state. `name` is relative to the state's folder."""

    name: str
    bytes: int
    rows: int
    fingerprint: str


@dataclass(frozen=True, slots=True)
class SavedLayer:
    """One folder of a saved state. `windowed_base.state.layers.Layer` explains the fields."""

    folder: str
    origin: str
    is_stamped: bool
    files: tuple[SavedFile, ...]

    @property
    def rows(self) -> int:
        """The rows of all files."""
        return sum(file.rows for file in self.files)


@dataclass(frozen=True, slots=True)
class Saved:
    """The contents of a checkpoint record. `columns` maps names to the writer's type names.

    A plain, whole state has `files`, in format 1. Any other has `layers` and perhaps a `clock`.
    """

    checkpoint: Checkpoint
    pipeline: str
    log_id: str
    run_id: str
    columns: Mapping[str, str] = field(default_factory=dict)
    files: tuple[SavedFile, ...] = ()
    key: tuple[str, ...] = ()
    layers: tuple[SavedLayer, ...] = ()
    clock: StateClock | None = None

    def all_layers(self) -> tuple[SavedLayer, ...]:
        """Return the layers, in either format."""
        folder = self.checkpoint.folder
        if self.layers or not folder:
            return self.layers
        return (SavedLayer(folder, folder, is_stamped=False, files=self.files),)

    def having(self, layers: tuple[SavedLayer, ...], clock: StateClock | None) -> Saved:
        """Return this record with the given state, in the oldest format that can describe it."""
        if not layers:
            return replace(self, clock=clock)
        first, *later = layers
        changes = tuple((layer.folder, layer.rows) for layer in later)
        checkpoint = replace(self.checkpoint, folder=first.folder, rows=first.rows, changes=changes)
        plain = replace(self, checkpoint=checkpoint, files=first.files)
        if clock is None and plain.all_layers() == layers:
            return plain
        return replace(self, checkpoint=checkpoint, layers=layers, clock=clock)

    def other_key(self, key: tuple[str, ...]) -> str:
        """Describe a key mismatch, or return "". Rows saved under another key may repeat ours."""
        return "" if self.key == key else f"has another key ({', '.join(self.key) or 'none'})"
