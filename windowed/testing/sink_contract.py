"""SinkContract: the tests that every sink must pass."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import Any

import pyarrow
import pytest

from windowed.testing.sink_story import PIPELINE, SCHEMA, SinkPlace, Story, frame, hold, release
from windowed.transactional_sink import TransactionalSink
from windowed_base.contracts import Sink
from windowed_base.messages.errors import Fenced, KitError
from windowed_base.model.values import Skip

_OTHER = "22222222-2222-2222-2222-222222222222"

# No encoding has a lone surrogate, so a store fails at the moment when it writes this mark.
_UNSTORABLE_MARK = "\ud800"


class _UnreadableRows:
    """Stands for a table of one row, and fails at the moment when a sink reads it."""

    num_rows = 1

    def __len__(self) -> int:
        return self.num_rows

    def __getattr__(self, name: str) -> Any:
        raise OSError("The contract test makes these rows fail.")


class FencingContract(SinkPlace):
    """The part of SinkContract that tests fencing.

    A commit compares log, window, digest and identity with the ledger. The loser leaves no rows.
    """

    overwrites = False

    def _left_by(self, *windows: list[tuple[str, int]]) -> list[tuple[str, int]]:
        """Return the rows that these windows leave in the target."""
        return windows[-1] if self.overwrites else [row for rows in windows for row in rows]

    def test_committed_rows_are_in_the_target(self, story: Story, place: Any) -> None:
        """It comes first, because a sink that drops its rows also fails many later ones."""
        hold(story.sink, story.window(), ("a", 1))
        story.sink.committed(1)
        story.sink.close()
        assert self.rows(place), (
            "The sink drops its rows: it has committed a window, but rows() finds none in the"
            " target. Check that the sink writes the rows whenever it moves its mark or ledger."
        )

    def test_an_adoption_from_another_memory_is_fenced(self, story: Story) -> None:
        """`adopt` fails if it expects no entry, or another digest, log or window."""
        now = story.beginning
        wrong = (None, replace(now, digest="0" * 64), replace(now, log_id=_OTHER), None)
        for before in (*wrong, replace(now, window_id=now.window_id + 1)):
            with pytest.raises(Fenced):
                story.sink.adopt(before, replace(now, window_id=7))
        assert story.sink.held() == now

    def test_a_window_out_of_order_is_fenced_and_rolled_back(
        self, story: Story, place: Any
    ) -> None:
        """Window n+1 cannot be committed before window n."""
        story.window()
        with pytest.raises(Fenced):
            hold(story.sink, story.window(), ("wrong", 1))
        story.sink.close()
        assert self.rows(place) == []

    def test_a_second_driver_is_fenced_and_its_rows_rolled_back(
        self, story: Story, place: Any
    ) -> None:
        """When two drivers replay one window, only the rows of the first to commit remain."""
        window = story.window()
        slower = story.open(self.sink(place), run_id=_OTHER)
        slower.prepare(SCHEMA)
        slower.stage(window, frame(("slower", 1)))
        release(slower)
        hold(story.sink, window, ("faster", 1))
        release(story.sink)
        with pytest.raises(Fenced):
            slower.hold(window)
        slower.close()
        story.sink.committed(1)
        story.sink.close()
        assert self.rows(place) == [("faster", 1)]

    def test_the_right_number_with_another_digest_is_fenced(self, story: Story, place: Any) -> None:
        """After a restore from backup, the window number may match although the rows do not."""
        hold(story.sink, story.window(), ("a", 1))
        second = story.window()
        for other in (replace(second, previous="0" * 64), replace(second, log_id=_OTHER)):
            with pytest.raises(Fenced):
                hold(story.sink, other, ("wrong", 1))
        hold(story.sink, second, ("b", 2))
        story.sink.committed(2)
        story.sink.close()
        assert sorted(self.rows(place)) == self._left_by([("a", 1)], [("b", 2)])

    def test_a_memory_of_another_identity_is_fenced(self, place: Any) -> None:
        """Somebody has pointed the sink at another target, or told it to write in another way."""
        ours = self.sink(place).identity()
        for name, other in (
            ("target", replace(ours, target=f"{ours.target} elsewhere")),
            ("mode", replace(ours, mode=f"{ours.mode} otherwise")),
        ):
            story = Story(self.sink(place))
            sink = story.open(story.sink, name=name)
            moved = replace(story.beginning, identity=other)
            sink.adopt(None, moved)
            with pytest.raises(Fenced):
                hold(sink, story.window(), ("wrong", 1))
            assert sink.held() == moved
            sink.close()
        assert self.rows(place) == []

    def test_an_adoption_between_stage_and_hold_fences(self, story: Story, place: Any) -> None:
        """The commit fails if the ledger moved after staging, and works once it is moved back."""
        hold(story.sink, story.window(), ("a", 1))
        before, window = story.sink.held(), story.window()
        assert before is not None
        story.sink.stage(window, frame(("late", 1)))
        release(story.sink)
        command = story.open(self.sink(place), run_id=_OTHER)
        after = replace(before, identity=replace(before.identity, mode="otherwise"), run_id=_OTHER)
        command.adopt(before, after)
        assert command.held() == after
        release(command)
        with pytest.raises(Fenced):
            story.sink.hold(window)
        command.adopt(after, before)
        assert command.held() == before
        command.close()
        hold(story.sink, window, ("in time", 1))
        story.sink.committed(2)
        story.sink.close()
        assert sorted(self.rows(place)) == self._left_by([("a", 1)], [("in time", 1)])


class SinkContract(FencingContract):
    """Tests an implementation of `windowed_base.contracts.Sink` on rows of `word string, n bigint`.

    Subclass it in a test module and define the fixture `place` and the methods `sink` and `rows`.
    docs/tasks/own_connectors.md has an example. Set `overwrites = True` if each window replaces all
    rows.
    """

    def test_it_is_a_sink_and_knows_its_identity_unopened(self, place: Any) -> None:
        """Target and mode are the same before it is opened, and in another process."""
        first, second = self.sink(place), self.sink(place)
        assert Sink.undefined_methods(first) == []
        assert first.identity() == second.identity()

    def test_opening_and_asking_creates_nothing(self, place: Any) -> None:
        """Inspecting a sink creates no ledger entry, rows or target."""
        story = Story(self.sink(place))
        sink = story.open(story.sink)
        assert sink.held() is None
        before = sink.target()
        sink.close()
        again = story.open(self.sink(place))
        assert (again.held(), again.target()) == (None, before)
        assert self.rows(place) == []
        again.close()

    def test_it_remembers_what_it_was_told_to_adopt(self, story: Story, place: Any) -> None:
        """Also when another process asks."""
        assert story.sink.held() == story.beginning
        story.sink.close()
        again = story.open(self.sink(place))
        assert again.held() == story.beginning
        again.close()
        assert self.rows(place) == []

    def test_a_held_window_is_there_for_everybody(self, story: Story, place: Any) -> None:
        """The rows and the ledger entry are both visible, also after a restart."""
        first, second = story.window(), story.window()
        hold(story.sink, first, ("a", 1), ("b", 2))
        hold(story.sink, second, ("c", 3))
        held = story.sink.held()
        assert held is not None
        assert (held.window_id, held.digest, held.run_id) == (2, second.digest, story.run_id)
        assert held.positions == {"lines": 2}
        story.sink.committed(2)
        story.sink.close()
        assert sorted(self.rows(place)) == self._left_by([("a", 1), ("b", 2)], [("c", 3)])
        assert story.open(self.sink(place)).held() == held

    def test_what_is_only_staged_is_seen_by_nobody(self, story: Story, place: Any) -> None:
        """Staged rows stay invisible after abandon or close, and the window can be staged again."""
        window = story.window()
        story.sink.prepare(SCHEMA)
        story.sink.stage(window, frame(("lost", 1)))
        story.sink.abandon(window)
        story.sink.abandon(window)
        story.sink.stage(window, frame(("lost", 2)))
        story.sink.close()
        assert self.rows(place) == []
        again = story.open(self.sink(place))
        hold(again, window, ("kept", 3))
        again.committed(1)
        again.close()
        assert self.rows(place) == [("kept", 3)]

    def test_an_empty_window_is_held(self, story: Story, place: Any) -> None:
        """A window without rows advances the ledger too."""
        hold(story.sink, story.window())
        hold(story.sink, story.window(), ("a", 1))
        story.sink.committed(2)
        story.sink.close()
        assert self.rows(place) == [("a", 1)]

    def test_its_counts_add_up_to_the_rows_given(self, story: Story, place: Any) -> None:
        """Applied, set aside and ignored rows are those of the last window, if it counts them."""
        sink, applied = Sink.adapt(story.sink), []
        copies = len(sink.tables) or 1  # Each of several tables gets the rows.
        for rows in ([("a", 1), ("b", 2), ("c", 3)], [], [("d", 4)]):
            hold(story.sink, story.window(), *rows)
            assert sink.held_row_count() in (None, len(rows) * copies)
            if (counts := sink.held_counts()) is not None:
                assert min(counts.applied, counts.dead_letters, counts.ignored) >= 0
                assert counts.given == len(rows) * copies
                applied.append(counts.applied)
        sink.committed(3)
        sink.close()
        left = applied[-1:] if self.overwrites else applied
        assert len(applied) < 3 or sum(left) == len(self.rows(place)) * copies

    def test_preparing_again_changes_nothing(self, story: Story, place: Any) -> None:
        """Idempotent, before and after rows, also by another process."""
        hold(story.sink, story.window(), ("a", 1))
        story.sink.prepare(SCHEMA)
        story.sink.close()
        again = story.open(self.sink(place))
        again.prepare(SCHEMA)
        again.committed(1)
        again.close()
        assert self.rows(place) == [("a", 1)]

    def test_it_keeps_how_many_skips_a_window_was_read_with(self, story: Story) -> None:
        """So that a start can name the sinks that held it with fewer."""
        window = replace(story.window(), skips=(Skip(1, "lines", "x", "1 byte", "gone", 1),))
        hold(story.sink, window, ("a", 1))
        held = story.sink.held()
        assert held is not None
        assert held.skips == 1

    def test_it_goes_on_after_a_wait(self, story: Story, place: Any) -> None:
        """Also when the wait came between stage and hold."""
        hold(story.sink, story.window(), ("a", 1))
        release(story.sink)
        second = story.window()
        story.sink.stage(second, frame(("b", 2)))
        release(story.sink)
        story.sink.hold(second)
        story.sink.committed(2)
        story.sink.close()
        assert sorted(self.rows(place)) == self._left_by([("a", 1)], [("b", 2)])

    def test_two_sinks_in_one_place_have_a_memory_each(self, story: Story, place: Any) -> None:
        """Each sink has its own ledger entry and reports the others that share its target."""
        hold(story.sink, story.window(), ("a", 1))
        release(story.sink)
        other = story.open(self.sink(place), name="other")
        assert other.held() is None
        assert other.target().other_sinks == ("out",)
        other.close()

    def test_a_transactional_sink_writes_all_or_nothing_and_only_after_the_old_mark(
        self, place: Any
    ) -> None:
        """Only a race or a failure shows these faults in a run, so this calls `write` directly."""
        sink = self.sink(place)
        if not isinstance(sink, TransactionalSink):
            return
        story = Story(sink)
        story.open(sink)
        sink.adopt(None, story.beginning)
        outdated = sink.read_mark(PIPELINE)
        hold(sink, story.window(), ("a", 1))
        current = sink.read_mark(PIPELINE)
        sink.close()
        assert outdated is not None
        assert current is not None

        def changes_of(rows: Any, old_mark: str | None, new_mark: str) -> set[str]:
            story.open(sink)
            mark_before = sink.read_mark(PIPELINE)
            with suppress(Exception):
                sink.write(PIPELINE, rows, old_mark, new_mark)
            changes = set() if sink.read_mark(PIPELINE) == mark_before else {"mark"}
            sink.close()
            return changes if self.rows(place) == [("a", 1)] else changes | {"rows"}

        no_rows = pyarrow.table({})
        late_rows = frame(("late", 2))
        ignored = "write() must change nothing unless the stored mark is old_mark"
        assert not changes_of(late_rows, outdated, outdated), ignored
        assert not changes_of(no_rows, None, outdated), ignored
        only_mark = "write() must keep the stored rows if it gets a table without columns"
        assert changes_of(no_rows, current, outdated) == {"mark"}, only_mark
        apart = "write() must commit the rows and the mark in one transaction, or roll both back"
        assert not changes_of(_UnreadableRows(), outdated, current), apart
        assert changes_of(late_rows, outdated, _UNSTORABLE_MARK) in (set(), {"mark", "rows"}), apart

    def test_closing_is_legal_at_any_time(self, place: Any) -> None:
        """Unopened, twice, and after a failure."""
        sink = self.sink(place)
        sink.close()
        story = Story(sink)
        story.open(sink)
        with pytest.raises(KitError):
            sink.adopt(story.beginning, story.beginning)
        sink.close()
        sink.close()


class SparkSinkContract(SinkContract):
    """SinkContract plus a test with a DataFrame. It needs a fixture named `spark`."""

    def test_a_dataframe_is_held_as_a_table_is(self, story: Story, place: Any, spark: Any) -> None:
        """The same rows, whoever computes them."""
        window, rows = story.window(), [("a", 1), ("b", 2)]
        story.sink.prepare(SCHEMA)
        story.sink.stage(window, spark.createDataFrame(rows, "word string, n bigint"))
        story.sink.hold(window)
        story.sink.committed(1)
        story.sink.close()
        assert sorted(self.rows(place)) == rows
