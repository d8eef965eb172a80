"""Comparing two large listings finds each file that is new or has changed."""

from hypothesis import given
from hypothesis import strategies as st

from connectors.files.filesystems.file_table import LISTED, table_of, unmatched

SIZES_BY_INODE = st.dictionaries(st.integers(1, 8), st.integers(0, 1))


def list_files(sizes):
    rows = [(1, inode, 0, f"{inode}.txt".encode(), sizes[inode], 0) for inode in sorted(sizes)]
    return table_of(rows, LISTED)


@given(stored=SIZES_BY_INODE, changes=SIZES_BY_INODE, deleted=st.sets(st.integers(1, 8)))
def test_only_the_files_that_the_other_listing_lacks_are_returned(stored, changes, deleted):
    listed = {inode: size for inode, size in (stored | changes).items() if inode not in deleted}
    for left, right in ((listed, stored), (stored, listed)):
        expected = sorted(inode for inode, _ in left.items() - right.items())
        assert unmatched(list_files(left), list_files(right))["inode"].to_pylist() == expected
