"""Flags can be written as for kubectl."""

import click
import pytest

from dra_cli import app
from dra_cli.commands.conformance import conformance
from dra_cli.inputs.flag_syntax import for_click
from dra_testing.objects.builders import resource_slice
from dra_testing.programs.command_line import CASES, dra, write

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


@pytest.mark.parametrize(
    "words",
    [
        *(f"{name} --node a --node=b" for name in ("drain", "cordon", "undrain", "uncordon")),
        *(f"devices --{flag}=a --{flag} b" for flag in ("node", "driver", "pool", "class")),
        "--driver a drain --dry-run --driver b",
        "undrain --name a --name b",
        "repair start gpu-0 --node a --node b",
        "repair list --policy a --policy b",
        "cel true --device a --device b",
        "host list -fa --filename b",
        "state inspect --driver-name a --driver-name b",
    ],
)
def test_a_flag_that_selects_is_not_dropped(words, monkeypatch, tmp_path):
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "none"))
    done = dra(*words.split())
    assert (done.status, done.out) == (2, "")
    assert "takes one value, but got 'a', 'b'" in done.err


def test_an_equal_value_and_the_flags_of_kubectl_can_be_repeated(tmp_path):
    file = write(tmp_path / "a.yaml", resource_slice("a", {"name": "gpu-0"}))
    done = dra("devices", "-f", file, "--node=a", "--node=a", "-o=json", "-o=name")
    assert done.rows == ["gpu.example.com/a/gpu-0"]
    assert dra("explain", "-f", FILE, "-n=a", "-n=b") == dra("explain", "-f", FILE, "-n=b")


@pytest.mark.parametrize("flag", ["", "--node"])
def test_bash_completes_a_name_without_its_control_characters(tmp_path, monkeypatch, capsys, flag):
    odd = "a\x1b[31m\nb"
    file = write(tmp_path / "a.yaml", resource_slice(odd, {"name": odd}))
    words = f"dra devices -f {file} {flag}"
    monkeypatch.setenv("_DRA_COMPLETE", "bash_complete")
    monkeypatch.setenv("COMP_WORDS", words)
    monkeypatch.setenv("COMP_CWORD", str(len(words.split())))
    with pytest.raises(SystemExit):
        app.main([])
    assert capsys.readouterr().out == "plain,a\\x1b[31m\\nb\n"
