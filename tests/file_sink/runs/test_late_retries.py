"""Batch runs that overwrite partitions, and finish in another order than they began."""

from itertools import permutations

import pytest

from file_sink.errors import FolderNotReplaced
from tests.file_sink.outputs import Local
from tests.file_sink.publishing.test_overwrite_runs import BY_WORD, dying_at
from windowed.testing import Crash

# The partition that each run writes. The runs begin in this order.
WORDS = {1: "a", 2: "b", 3: "a"}


@pytest.mark.parametrize("retries", ["".join(runs) for runs in permutations("123")])
def test_a_partition_keeps_the_rows_of_the_run_that_began_last(tmp_path, retries):
    out = Local(tmp_path)
    for run, word in WORDS.items():
        with pytest.raises(Crash):
            out.write(run, (word, run), mode=BY_WORD, moment=dying_at("part-"))
    written_by = {}
    for run in map(int, retries):
        word = WORDS[run]
        if written_by.get(word, 0) > run:
            with pytest.raises(FolderNotReplaced, match="a run that began after this one"):
                out.write(run, (word, run), mode=BY_WORD)
        else:
            out.write(run, (word, run), mode=BY_WORD)
            written_by[word] = run
        assert out.rows() == sorted(written_by.items())
