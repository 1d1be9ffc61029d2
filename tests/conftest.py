"""Fixtures and rules for all tests."""

from __future__ import annotations

import pytest

import plain_shell

# Otherwise a failed assertion in the support code would show no values.
pytest.register_assert_rewrite("dra_testing", "testcluster")

pytest_plugins = [
    "testcluster.fixtures",
    "dra_testing.plugins.selection",
    "dra_testing.driver.fixtures",
    "dra_testing.plugins.safety_rules",
    "dra_testing.plugins.less_waiting",
    "dra_testing.cel.go_oracle",
    "dra_testing.api.embedded_api",
]


@pytest.hookimpl(tryfirst=True)
def pytest_sessionstart() -> None:
    """Runs before workers start, but after pytest has chosen the colours of its own output."""
    plain_shell.isolate()
