"""`epoch_unit` applies to all fields, so it must not misread a field with another form."""

import pytest

from connectors.decoding.json_values import JsonOptions, Unfit, scalar_of


@pytest.mark.parametrize(
    ("unit", "text"), [("s", "20240131"), ("ms", "20240131120000"), ("us", "20240131120000123")]
)
def test_a_date_without_separators_is_no_time_since_1970(unit, text):
    with pytest.raises(Unfit, match="date without separators"):
        scalar_of("timestamp", JsonOptions(epoch_unit=unit))(text)
