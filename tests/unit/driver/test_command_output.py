"""A program's input and output can be larger than a pipe."""

import pytest

from dra_core.errors import PreparationFailed
from dra_driver.linux import commands

TEXT = "".join(f"{number} °C\n" for number in range(30_000)).encode()


def test_all_pieces_of_input_and_output_arrive_in_order():
    is_unchanged = commands.run(["cat"], timeout=60, stdin=TEXT) == TEXT
    assert is_unchanged


def test_an_error_quotes_the_last_line_of_a_long_output():
    with pytest.raises(PreparationFailed, match=r"status 3: 29999 °C$"):
        commands.run(["sh", "-c", "cat >&2; exit 3"], timeout=60, stdin=TEXT)
