"""The pieces in which records reach a producer."""

import pyarrow

from connectors.kafka.writing.encode import Encoder


def test_wide_rows_after_narrow_ones_do_not_make_a_large_piece(tiny_budget):
    values = [b"%d" % n for n in range(3000)] + [b"%1000d" % n for n in range(30)]
    rows = pyarrow.record_batch({"value": values})
    encoder = Encoder(rows.schema, "topic", None, ())
    pieces = encoder.encode([rows[:0], rows], {}).pieces
    assert [record[1] for piece in pieces for record in encoder.records(piece)] == values
    assert max(piece.nbytes for piece in pieces) <= 4096
