"""The list of an Iceberg table's snapshots: what a rollback has left, and what may expire."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise, takewhile
from typing import Any

from pyiceberg.table import update
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.snapshots import Snapshot

from lake_sink.iceberg.commits import SnapshotFacts
from lake_sink.ledger import KEY, ROWS_IN, Entry

MAX_AGE = "history.expire.max-snapshot-age-ms"
_COUNT = "history.expire.min-snapshots-to-keep"
_ICEBERG_AGE_MS = 5 * 86_400_000
# After a restart, these writers follow the parents of the current snapshot to find their last one.
_STREAM = re.compile(r"spark\.sql\.streaming\.|flink\.|kafka\.connect\.")


class Expiry(update.RemoveSnapshotsUpdate):
    """Also cuts the snapshot log as the specification says, in catalogs that the client updates.

    pyiceberg leaves the entries before an expired snapshot. A query for that snapshot's time would
    then get the rows of an older one, such as one that a tag has kept.
    """

    @classmethod
    def of(cls, snapshot_ids: Sequence[int]) -> Expiry:
        """Return the update that removes these snapshots."""
        return cls.model_validate({"snapshot-ids": snapshot_ids})


@update._apply_table_update.register(Expiry)
def _apply_expiry(expiry: Expiry, before: TableMetadata, context: Any) -> TableMetadata:
    remove_snapshots = update._apply_table_update.dispatch(update.RemoveSnapshotsUpdate)
    after = remove_snapshots(expiry, before, context)
    remaining_ids = list_ids(after)
    newest_first = reversed(before.snapshot_log)
    entries = [*takewhile(lambda entry: entry.snapshot_id in remaining_ids, newest_first)]
    return after.model_copy(update={"snapshot_log": entries[::-1]})


def list_ids(metadata: TableMetadata) -> set[int]:
    """Return the ids of all snapshots."""
    return {snapshot.snapshot_id for snapshot in metadata.snapshots}


def summary(snapshot: Snapshot) -> Mapping[str, str]:
    """Return the properties of a snapshot."""
    return {} if snapshot.summary is None else snapshot.summary.additional_properties


def has_other_stream(metadata: TableMetadata) -> bool:
    """Tell whether a streaming job of another engine has written one of the snapshots."""
    return any(_STREAM.match(key) for each in metadata.snapshots for key in summary(each))


def has_other_writer(metadata: TableMetadata) -> bool:
    """Tell whether another program has written one of the snapshots."""
    return not all(map(_is_by_kit, metadata.snapshots))


def _is_by_kit(snapshot: Snapshot) -> bool:
    return any(map(KEY.fullmatch, summary(snapshot)))


def _ancestors(metadata: TableMetadata, head_id: int | None) -> Iterator[Snapshot]:
    """Yield a snapshot and its parents. pyiceberg would search the whole list for each."""
    by_id: dict[int | None, Snapshot] = {each.snapshot_id: each for each in metadata.snapshots}
    while snapshot := by_id.get(head_id):
        yield snapshot
        head_id = snapshot.parent_snapshot_id


def list_snapshots(metadata: TableMetadata) -> Iterator[SnapshotFacts]:
    """Yield the current snapshot and its ancestors."""
    for snapshot in _ancestors(metadata, metadata.current_snapshot_id):
        operation = "overwrite" if snapshot.summary is None else snapshot.summary.operation.value
        number = snapshot.sequence_number or 0
        yield SnapshotFacts(snapshot.snapshot_id, number, operation, summary(snapshot))


def after_rollbacks(metadata: TableMetadata, stored: Entry) -> Entry | None:
    """Return the newest entry whose rows are still there. A rollback keeps the properties.

    None means that there is none, or that its snapshot has expired.
    """
    oldest, summaries = None, map(summary, metadata.snapshots)
    by_rows = {each[ROWS_IN]: each.get(stored.key) for each in summaries if ROWS_IN in each}
    for oldest in _ancestors(metadata, metadata.current_snapshot_id):
        if text := summary(oldest).get(stored.key) or by_rows.get(str(oldest.snapshot_id)):
            return Entry.decode(text)
    # If all that is left of the history came after the entry, its snapshot has merely expired.
    return stored if oldest and (oldest.sequence_number or 0) > stored.version else None


def may_delete(metadata: TableMetadata) -> bool:
    """Tell whether the table allows a clean-up. One that shares its files forbids it."""
    return bool(metadata.properties.get("gc.enabled", "true").lower() == "true")


def is_policy_clear(metadata: TableMetadata) -> bool:
    """Tell whether the properties on the expiry of snapshots are whole numbers."""
    return all(metadata.properties.get(name, "0").isdecimal() for name in (MAX_AGE, _COUNT))


def retention_ms(metadata: TableMetadata) -> int:
    """Return for how long the branch main keeps its snapshots."""
    main = metadata.refs.get("main")
    own_ms = main.max_snapshot_age_ms if main else None
    return own_ms or int(metadata.properties.get(MAX_AGE, _ICEBERG_AGE_MS))


def past_retention(metadata: TableMetadata, keep: int = 1) -> list[int]:
    """Return the kit's snapshots that nobody relies on, and that the retention does not cover.

    The time counts from when a snapshot was replaced. Otherwise the first window after a long pause
    would delete the files that a query is still reading.
    """
    before_ms = time.time() * 1000 - retention_ms(metadata)
    kept = {each.snapshot_id for each in metadata.snapshots if each.timestamp_ms > before_ms}
    for replaced, successor in pairwise(metadata.snapshot_log):
        if successor.timestamp_ms > before_ms:
            kept.add(replaced.snapshot_id)
    return [snapshot_id for snapshot_id in expired(metadata, keep) if snapshot_id not in kept]


def left_by_others(metadata: TableMetadata) -> list[Snapshot]:
    """Return other programs' snapshots that are past the retention, and that nothing leads to.

    The kit's expiry has cut them off from the current snapshot and from the snapshot log. So even
    pyiceberg, which does not cut that log, can expire them without changing what a time refers to.
    """
    before_ms = time.time() * 1000 - retention_ms(metadata)
    kept = {entry.snapshot_id for entry in metadata.snapshot_log}
    kept.update(each.snapshot_id for each in _ancestors(metadata, metadata.current_snapshot_id))
    kept.update(_kept_by_refs(metadata))
    old = (each for each in metadata.snapshots if each.timestamp_ms <= before_ms)
    return [each for each in old if not _is_by_kit(each) and each.snapshot_id not in kept]


def beyond_count(metadata: TableMetadata, keep: int) -> list[int]:
    """Return the snapshots that `keep_snapshots` expires. An age that the table sets wins."""
    main = metadata.refs.get("main")
    has_own_age = MAX_AGE in metadata.properties or bool(main and main.max_snapshot_age_ms)
    return past_retention(metadata, keep) if has_own_age else expired(metadata, keep)


def expired(metadata: TableMetadata, keep: int) -> list[int]:
    """Return the kit's snapshots before its newest `keep`, except those that others rely on."""
    history = _ancestors(metadata, metadata.current_snapshot_id)
    on_main = {each.snapshot_id for each in history}
    before_ms = time.time() * 1000 - int(metadata.properties.get(MAX_AGE, _ICEBERG_AGE_MS))
    ours = [each for each in metadata.snapshots if _is_by_kit(each)]
    kept = {*_kept_by_refs(metadata), *_kept_for_streams(metadata, before_ms)}
    # What a rollback or an earlier gap has cut off is kept only for an age that the table sets.
    if MAX_AGE in metadata.properties:
        kept |= {each.snapshot_id for each in ours if each.timestamp_ms > before_ms} - on_main
    old = sorted(ours, key=lambda each: each.sequence_number or 0)[:-keep]
    return [each.snapshot_id for each in old if each.snapshot_id not in kept]


def _kept_by_refs(metadata: TableMetadata) -> Iterator[int]:
    """Apply Iceberg's own rules. On main, `keep_snapshots` takes the place of the default age."""
    properties, now_ms = metadata.properties, time.time() * 1000
    for name, ref in metadata.refs.items():
        yield ref.snapshot_id
        if ref.snapshot_ref_type == "branch":
            default_ms = 0 if name == "main" else _ICEBERG_AGE_MS
            age_ms = ref.max_snapshot_age_ms or int(properties.get(MAX_AGE, default_ms))
            count = ref.min_snapshots_to_keep or int(properties.get(_COUNT, 1))
            for number, each in enumerate(_ancestors(metadata, ref.snapshot_id)):
                if number < count or each.timestamp_ms > now_ms - age_ms:
                    yield each.snapshot_id


def _kept_for_streams(metadata: TableMetadata, before_ms: float) -> Iterator[int]:
    """Yield the snapshots that lead to a stream's snapshot which the table's policy keeps."""
    path = []
    for each in _ancestors(metadata, metadata.current_snapshot_id):
        path.append(each.snapshot_id)
        if each.timestamp_ms > before_ms and any(map(_STREAM.match, summary(each))):
            yield from path
            path = []
