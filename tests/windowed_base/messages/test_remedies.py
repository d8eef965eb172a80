"""An error keeps all of its advice in one form, and still shows it in the released ones."""

import pickle

from windowed_base.messages.errors import StorageFailed, pipeline_command
from windowed_base.messages.remedies import Rank, Remedy
from windowed_base.messages.words import Fix

SKIP = pipeline_command("skip", "3")
SMALLER = Fix("write less", target={"max_rows": 5})


def disk_full(*choices):
    remedy = "Make room. Or pass max_rows=5 to the FileSink."
    return StorageFailed(where="/state", reason="disk full", remedy=remedy, choices=choices)


def test_sentences_choices_and_fixes_become_remedies():
    error = disk_full(("Wait", ""), ("Give up", SKIP)).fixed_by(SMALLER)
    assert error.all_remedies == (
        Remedy("Nothing was damaged or partly written.", is_listed=False),
        Remedy("Make room.", is_listed=False),
        Remedy("Or pass max_rows=5 to the FileSink.", is_listed=False),
        Remedy("Wait"),
        Remedy("Give up", SKIP, Rank.LOSSY),
        Remedy("write less", fix=SMALLER, is_listed=False),
    )
    assert error.choices == (("Wait", ""), ("Give up", SKIP))
    assert error.fixes == (SMALLER,)
    assert pickle.loads(pickle.dumps(error)).all_remedies == error.all_remedies


def test_a_remedy_is_shown_like_a_pair_and_keeps_its_rank():
    error = disk_full(Remedy("Give up", SKIP, Rank.UNCERTAIN))
    assert str(error) == str(disk_full(("Give up", SKIP)))
    assert error.all_remedies[-1].rank is Rank.UNCERTAIN


def test_choices_and_fixes_are_replaced_independently():
    error = disk_full(("Wait", "")).fixed_by(Fix("old")).fixed_by(SMALLER)
    error.choices = [("Give up", SKIP)]
    assert (error.choices, error.fixes) == ((("Give up", SKIP),), (SMALLER,))


def test_a_remedy_knows_whether_it_is_for_a_program():
    assert Remedy("Pass lag_s=60 or start=.").arguments == ["lag_s", "start"]
    assert Remedy("Use a FileSink.").needs_program
    assert not Remedy("Add -s lag_s=60, or read /in/day=1.").needs_program
