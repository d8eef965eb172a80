"""Games whose first moves lead into a situation that random moves would hardly ever reach."""

from tests.windowed_copy.ownership.game import APPEND, BY_SHOP, REPLACE, Copy, Game


class GameWithOpening(Game):
    """After the opening, all copies move at random, and may also lose or change their sources.

    Attributes:
        hard_cases: The situations that the opening's runs must meet.
    """

    def weigh_moves(self):
        rare = {self.empty_source: 1, self.change_source: 1, self.take_over_all: 1}
        return super().weigh_moves() | rare

    def play(self, steps):
        for move, copy in self.opening(*self.copies):
            self.make(move, copy)
        super().play(steps)


class EmptySource(GameWithOpening):
    """A copy takes over tables with rows, although its source has none."""

    def choose_copies(self, seed):
        self.hard_cases = {"an empty source with a take-over"}
        self.has_own_rows = seed % 4 < 2
        south = Copy("south", seed % 2 == 0, REPLACE, "south.sqlite")
        return [Copy("north", False, APPEND), south]

    def opening(self, north, south):
        while "sales" not in south.source:
            yield self.deliver, south
        yield self.run, south if self.has_own_rows else north
        yield self.empty_source, south
        yield self.take_over_all, south
        yield self.deliver, south
        yield self.run, south


class ChangedSource(GameWithOpening):
    """A copy replaces groups, and then gets another database that has the same groups."""

    def choose_copies(self, seed):
        self.hard_cases = {
            "a changed source has stopped at groups",
            "a changed source has replaced groups",
        }
        self.is_shared = seed % 2 == 1
        return [Copy("north", False, BY_SHOP), Copy("south", False, BY_SHOP, "south.sqlite")]

    def opening(self, north, south):
        yield self.run, south
        if self.is_shared:
            yield self.run, north
        yield self.change_source, south
        yield self.take_over, south
        yield self.forget_consent, south
        yield self.run, south


class OldRivals(GameWithOpening):
    """Before version 0.5.0, a copy has replaced a table to which two other copies appended."""

    def choose_copies(self, seed):
        self.has_new_rival = seed % 2 == 1
        self.hard_cases = {"old and new rivals" if self.has_new_rival else "only old rivals"}
        south = Copy("south", False, REPLACE, "south.sqlite" if seed % 4 >= 2 else None)
        return [south, Copy("north", False, APPEND), Copy("west", False, APPEND)]

    def opening(self, south, *rivals):
        for copy in (south, *rivals):
            yield self.run, copy
        yield self.upgrade, south
        if self.has_new_rival:
            rival = self.random.choice(rivals)
            yield self.deliver, rival
            yield self.run, rival
        yield self.deliver, south
        yield self.run, south
