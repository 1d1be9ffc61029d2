"""Ages in tables have the format of kubectl."""

from __future__ import annotations

import pytest

from dra_sandbox.apiserver.tables import duration

MINUTE, HOUR, DAY = 60, 3600, 86400


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (-5, "<invalid>"), (-1, "0s"), (0.9, "0s"), (119, "119s"), (120, "2m"), (125, "2m5s"),
        (10 * MINUTE + 5, "10m"), (179 * MINUTE, "179m"), (3 * HOUR, "3h"),
        (7 * HOUR + 5 * MINUTE, "7h5m"), (8 * HOUR + 5 * MINUTE, "8h"), (47 * HOUR, "47h"),
        (2 * DAY, "2d"), (7 * DAY + HOUR, "7d1h"), (8 * DAY + HOUR, "8d"), (729 * DAY, "729d"),
        (730 * DAY, "2y"), (731 * DAY, "2y1d"), (8 * 365 * DAY + DAY, "8y"),
    ],
)  # fmt: skip
def test_an_age_has_at_most_two_units(seconds: float, text: str) -> None:
    assert duration(seconds) == text
