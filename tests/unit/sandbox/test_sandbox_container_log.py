"""The log in which the sandbox shows what CDI devices change in a container."""

import pytest

from dra_sandbox.kubelet import cdi


@pytest.mark.parametrize(
    ("later", "expected"),
    [
        (["A=1"], ["env A=1", "env AB=x=y", "group 7"]),
        (["A=2"], ["env AB=x=y", "group 7", "env A=2"]),
        (["A=2", "A=1"], ["env A=1", "env AB=x=y", "group 7"]),
        (["AB="], ["env A=1", "group 7", "env AB="]),
    ],
)
def test_overwritten_values_are_dropped_and_other_lines_keep_their_order(later, expected):
    first = {"env": ["A=1", "AB=x=y"], "additionalGids": [7]}
    assert cdi.describe([first, {"env": later, "additionalGids": [7]}]) == expected
