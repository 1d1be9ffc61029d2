"""Flags can be written as for kubectl."""

import click
import pytest

from dra_cli import app
from dra_cli.commands.conformance import conformance
from dra_cli.inputs.flag_syntax import for_click
from dra_testing.command_line import CASES, dra

FILE = CASES / "group-runs.yaml"


def options_of(command):
    yield from (item for item in command.params if isinstance(item, click.Option))
    for name in list(getattr(command, "commands", ())):
        yield from options_of(command.get_command(click.Context(command), name))


def test_a_short_flag_takes_its_value_after_an_equals_sign():
    expected = dra("explain", "claim/all-gpu", "-n", "default", "-o", "json", "-f", FILE)
    assert expected.json()
    assert dra("-n=default", "explain", "claim/all-gpu", "-o=json", f"-f={FILE}") == expected


def test_that_holds_for_each_short_flag_with_a_value_and_for_no_switch():
    for option in options_of(app.cli):
        for flag in (name for name in option.opts if len(name) == 2):
            written = f"{flag}=app=web"
            expected = [written] if option.is_flag else [flag, "app=web"]
            assert for_click(app.cli, [written]) == expected


@pytest.mark.parametrize("separator", [["--"], []])
def test_the_command_line_of_a_driver_stays_as_it_is(monkeypatch, separator):
    given = {}
    monkeypatch.setattr(conformance, "callback", given.update)
    driver = ("driver", "--watch=false", "-n=1", "--", "-o=x")
    dra("conformance", "--timeout", "5s", "-o=json", "--durations", *separator, *driver)
    assert given["command"] == driver
    assert given["output"] == "json"
