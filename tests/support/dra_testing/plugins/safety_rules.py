"""A pytest plugin that fails a test if its simulation has seen a safety rule being broken."""

import pytest

#: The violations of each simulation that the current test has created.
_of_this_test = []


def new_violations():
    """Returns an empty list for a simulation's violations, which is checked after the test."""
    violations = []
    _of_this_test.append(violations)
    return violations


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup():
    _of_this_test.clear()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call():
    yield
    violations = [text for violations in _of_this_test for text in violations]
    assert violations == []
