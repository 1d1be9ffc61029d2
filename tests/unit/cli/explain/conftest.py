"""Fixtures for the tests of ``dra explain``."""

import pytest

from dra_testing.objects.small_clusters import pod
from dra_testing.programs.command_line import dra, write


@pytest.fixture
def explain(tmp_path):
    """Returns what ``dra explain`` prints about the pending pod ``ml/p`` among some objects."""

    def run(*objects):
        return dra("explain", "ml/p", "-f", write(tmp_path / "c", pod("p"), *objects)).out

    return run
