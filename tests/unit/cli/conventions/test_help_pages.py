"""Every help page teaches its command, with examples that the real parser accepts."""

import itertools
import os
import re
import shlex
import textwrap
from importlib.machinery import ModuleSpec
from unittest import mock

import click
import pytest

from dra_cli.inputs.servers import gates_off
from dra_docs import reference, surface
from dra_driver.process import config as driver_config
from dra_driver.profiles.gpu import GpuProfile
from dra_operator.process import config as operator_config
from dra_testing.objects.builders import resource_slice
from dra_testing.programs.command_line import dra, write

CONTEXTS = [*surface.commands(), *map(surface.settings, surface.PROGRAMS)]
PAGES = {context.command_path: context for context in CONTEXTS}
each_page = pytest.mark.parametrize("name", PAGES)


def examples_of(page):
    return textwrap.dedent(
        re.search(r"^Examples:\n((?:  .*\n|\n)+)", page, re.MULTILINE)[1]
    ).strip()


def commands_of(page):
    """Yields the words of each command, also within a pipeline or a substitution."""
    for line in examples_of(page).replace("\\\n", "").splitlines():
        command = re.sub(r'^eval "\$\((.*)\)"$|^source <\((.*)\)$', r"\1\2", line)
        words = shlex.split(command, comments=True)
        for is_sign, group in itertools.groupby(words, lambda word: word in ("|", ">", "&")):
            if not is_sign:
                yield list(group)


@pytest.fixture
def shell(tmp_path, monkeypatch):
    """A working directory with the files that the examples name."""
    monkeypatch.chdir(tmp_path)
    for name in ("sets.yaml", "device-plugin.yaml"):
        (tmp_path / name).touch()
    for name in ("plugin", "gpu.example.com", "host.dragoman.internal"):
        (tmp_path / name).mkdir()


def parse_driver(arguments, profiles):
    needs_sandbox = not {"--node-name", "--no-node"} & set(arguments)
    with mock.patch.dict(os.environ, {"DRA_DRIVER_NODE_NAME": "node-1"} if needs_sandbox else {}):
        return driver_config.parse(arguments, profiles)


@each_page
@pytest.mark.usefixtures("shell")
def test_the_real_parser_accepts_each_example(name, monkeypatch):
    parsed = []

    def note_command(**_):
        parsed.append(click.get_current_context().command_path)

    for context in surface.commands():
        monkeypatch.setattr(context.command, "callback", note_command)
    for program, *arguments in commands_of(PAGES[name].get_help()):
        if program == "dra":
            done = dra(*(word.removeprefix("/var/lib/kubelet/plugins/") for word in arguments))
            assert (done.status, done.err) == (0, ""), arguments
        elif program == "dra-driver":
            assert parse_driver(arguments, driver_config.Profiles()).driver_name
            parsed.append(program)
        elif program == "dra-operator":
            assert operator_config.parse(arguments).mode
            parsed.append(program)
    assert name in parsed


@each_page
def test_a_page_has_a_description_then_examples_then_flags(name):
    page = PAGES[name].get_help()
    sections = re.findall(r"^(\w.*):$", page, re.MULTILINE)
    assert page.split("\n\n")[1].endswith(".")
    assert sections[:2] == ["Examples", "Options"]
    for example in examples_of(page).split("\n\n"):
        assert re.match(r"# [A-Z].*\n[a-z]", example)
        assert max(map(len, example.splitlines())) <= 78
    own, _, connection = page.partition("\nConnection options:\n")
    assert not re.search(r"^  --(kubeconfig|context|as|request-timeout) ", own, re.MULTILINE)
    if any("--kubeconfig" in flag.opts for flag in surface.flags(PAGES[name])):
        assert connection.startswith("  --kubeconfig")
        assert sections[-1] == "Connection options"


@each_page
def test_each_flag_is_listed_and_described_in_sentences(name):
    page = PAGES[name].get_help().partition("\nOptions:\n")[2]
    for flag in surface.flags(PAGES[name]):
        assert f"\n  {', '.join(flag.opts)}" in f"\n{page}"
        assert re.fullmatch(r"[A-Z].*\.(  \[.*\])?", flag.help), flag.opts


def test_the_reference_shows_the_examples():
    text = reference._commands() + reference._driver_settings() + reference._operator_settings()
    for context in CONTEXTS:
        for example in examples_of(context.get_help()).split("\n\n"):
            assert f"```sh\n{example}\n```" in text


@pytest.mark.parametrize("names", [["a"], ["a", "b"]])
def test_the_examples_of_a_vendors_program_run_its_own_driver(names, capsys):
    profiles = driver_config.Profiles(dict.fromkeys(names, GpuProfile), "acme")
    driver_config.parse(["--help"], profiles)
    commands = [words for words in commands_of(capsys.readouterr().out) if words[0] != "dra"]
    assert {words[0] for words in commands} == {"acme"}
    assert {parse_driver(words[1:], profiles).profile for words in commands} == {"a"}


@pytest.mark.parametrize(
    ("path", "module", "command"),
    [
        ("my_driver.py", None, "python my_driver.py"),
        ("/src/acme/gpu/__main__.py", "acme.gpu.__main__", "python -m acme.gpu"),
        ("/src/acme/gpu.py", "acme.gpu", "python -m acme.gpu"),
        ("/usr/bin/acme", None, "acme"),
    ],
)
def test_the_examples_of_an_unnamed_program_run_it(path, module, command, capsys, monkeypatch):
    monkeypatch.setattr("sys.argv", [path])
    monkeypatch.setattr("__main__.__spec__", module and ModuleSpec(module, None))
    driver_config.parse(["--help"], driver_config.Profiles({"a": GpuProfile}))
    examples = examples_of(capsys.readouterr().out)
    assert command in examples.splitlines()
    assert "dra-driver" not in examples


@pytest.mark.usefixtures("shell")
def test_the_expressions_in_the_examples_evaluate(tmp_path):
    device = {"name": "gpu-0", "attributes": {"index": {"int": 0}}}
    write(tmp_path / "slices.yaml", resource_slice("node-1", device))
    commands = commands_of(dra("cel", "-h").out)
    assert {dra(*words[1:]).status for words in commands if words[0] == "dra"} == {0}


def test_the_device_set_in_the_help_gives_the_class_and_resource_that_it_names(tmp_path):
    page = dra("host", "-h").out
    sets = textwrap.dedent(re.search(r"  sets:\n(.+\n)+", page)[0])
    done = dra("host", "classes", "-f", write(tmp_path / "sets.yaml", sets))
    assert done.status == 0
    for name in ("host-stick", "devic.es/stick"):
        assert name in page
        assert name in done.out


def flag_text(command, name):
    return next(flag.help for flag in surface.flags(PAGES[command]) if flag.opts[0] == name)


def test_flags_state_their_limits():
    assert "operator.allowPodDeletion" in flag_text("dra drain", "--deadline")
    assert "--wait is only an alias" in flag_text("dra drain", "--no-evict")
    assert "Before Kubernetes 1.37, 'auto' always observes" in flag_text("dra-operator", "--mode")
    (always_off,) = gates_off("", 38)
    (off_before,) = gates_off("", 37) - {always_off}
    assert f"except {always_off} and, before Kubernetes 1.38, {off_before}" in flag_text(
        "dra explain", "--feature-gates"
    )


@pytest.mark.parametrize(
    ("typed", "working"),
    [
        ("explain a b", "dra explain pod a b"),
        ("explain deploy/a b", "dra explain deploy/a pod/b"),
        ("doctor --node node-1", "dra doctor --node"),
        ("doctor --node=node-1", "dra doctor --node"),
        ("--node node-1 doctor", "dra doctor --node"),
        ("doctor cluster.json", "dra doctor -f FILE"),
        ("simulate a.yaml", "dra simulate -f FILE"),
        ("sandbox start", "dra sandbox up"),
        ("sandbox stop", "dra sandbox down"),
        ("sandbox down old", "dra sandbox down --name NAME"),
        ("repair status", "dra repair list"),
        ("describe pod a", "dra explain"),
    ],
)
def test_a_usage_error_gives_the_working_form(typed, working):
    done = dra(*typed.split())
    assert done.status == 2
    assert f": {working} (see " in done.err
    assert "Did you mean" not in done.err


def test_a_misspelt_command_still_gets_the_similar_one():
    assert "Did you mean 'status'?" in dra("sandbox", "staus").err
