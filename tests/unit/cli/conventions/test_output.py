"""What all commands of ``dra`` share: text stays text, and the habits of kubectl work."""

from __future__ import annotations

import contextlib
import csv
import os
import pty
import subprocess
import sys

import pytest

from dra_cli import app
from dra_service.manifests import yaml_values
from dra_testing.objects.builders import claim_of, resource, resource_slice
from dra_testing.programs.command_line import CASES, VENDORS, dra, write

HOSTILE = "a\x1b[2J\x9b1m\r\n::error::b\u2028\u202e\x07##[error]c ##vso[task.x]"
USED = CASES / "used-and-tainted.yaml"


@pytest.fixture
def hostile(tmp_path):
    device = {
        "name": HOSTILE,
        "attributes": {"model": {"string": HOSTILE}},
        "taints": [{"key": HOSTILE, "effect": "NoSchedule"}],
    }
    claims = [{"name": "gpu", "resourceClaimName": HOSTILE}]
    pod = resource("Pod", "p", {"resourceClaims": claims, "containers": [{"name": "c"}]}, "v1")
    objects = resource_slice(f"::{HOSTILE}", device, count=2), claim_of("a.io/b/c", HOSTILE), pod
    return write(tmp_path / "::a\n::b.yaml", *objects)


@pytest.mark.parametrize("output", ["text", "json", "yaml"])
@pytest.mark.parametrize(
    "command",
    [
        "lint",
        "devices -L model",
        "devices --by node",
        "devices --node x",
        "doctor",
        "explain pod p",
        "simulate",
        "cel device.attributes['gpu.example.com'].model --derived",
    ],
)
def test_text_from_objects_stays_text(hostile, monkeypatch, command, output):
    monkeypatch.chdir(hostile.parent)
    done = dra(*command.split(), "-f", hostile.name, "-o", output)
    assert "Traceback" not in done.err
    assert "2J" in done.out + done.err
    for line in (done.out + done.err).split("\n"):
        assert line.isprintable()
        assert not line.lstrip().startswith("::")
        assert "##[" not in line
        assert "##vso[" not in line


def test_annotations_are_one_line_each(hostile):
    lines = dra("lint", hostile, "-o", "github").out.splitlines()
    assert lines
    assert all(line.isprintable() and " file=" in line for line in lines)


def test_a_line_break_in_a_key():
    (line,) = dra("lint", CASES / "newline-in-key.yaml").out.splitlines()
    assert r"spec.a\n::notice::b: unknown field" in line


@pytest.mark.parametrize("value", [HOSTILE, "y", "12e45", "0x56c0", "No", "null", "", "a ", "ü😀"])
def test_json_and_yaml_have_values_unchanged(tmp_path, value):
    device = {"name": "d", "attributes": {"a": {"string": value}}}
    file = write(tmp_path / "a.json", resource_slice("n", device))
    found = dra("devices", "-f", file, "-o", "json").json()
    assert found["devices"][0]["attributes"] == {"a": value}
    assert next(yaml_values.values(dra("devices", "-f", file, "-oyaml").out)).data == found


def test_csv_cells_are_no_formulas(tmp_path):
    values = ["=1+1", "+a", "-2+3", "@SUM(A1)", "\t=1", " =1", '=a,"b"', "-1", "a=b"]
    devices = [{"name": f"d{n}", "attributes": {"a": {"string": v}}} for n, v in enumerate(values)]
    file = write(tmp_path / "a.json", resource_slice("n", *devices))
    rows = csv.DictReader(dra("devices", "-f", file, "-ocsv", "-La").out.splitlines())
    expected = [f"'{value}".replace("\t", r"\t") for value in values[:-2]] + values[-2:]
    assert [row["a"] for row in rows] == expected


@pytest.mark.parametrize(
    "command", ["lint", "devices", "doctor", "explain", "simulate", "cel true"]
)
@pytest.mark.parametrize("content", ["# nothing", "[]", "{apiVersion: v1, kind: List, items: []}"])
def test_no_input_is_no_success(tmp_path, monkeypatch, command, content):
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "none"))
    done = dra(*command.split(), "-f", write(tmp_path / "a.yaml", content))
    assert (done.status > 0, done.err.startswith("dra: ")) == (True, True)


@pytest.mark.parametrize("content", [(CASES / "empty.yaml").read_text(), "Error: no chart\n"])
def test_a_failed_program_before_the_pipe_is_no_success(content):
    done = dra("lint", "-", stdin=content, process=True)
    assert done.status == 2
    assert done.err.startswith("dra: standard input: no objects")


@pytest.mark.parametrize("words", [[], ["host"], ["state"], ["sandbox"]])
def test_a_group_alone_prints_its_help(words):
    done = dra(*words)
    assert (done.status, "commands:\n" in done.out.lower()) == (0, True)
    assert done == dra("help", *words) == dra(*words, "--help")


def test_the_help_groups_the_commands_by_task_with_one_whole_line_for_each(monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    _, _, text = dra().out.partition("\nLook at a cluster:\n")
    rows = [line for line in text.splitlines() if line.startswith(" ")]
    assert sorted(row.split()[0] for row in rows) == sorted(app.cli.commands)
    assert not [row for row in rows if len(row) > 80 or row.endswith("...")]
    assert "\nTake devices out of service:\n  cordon " in text


@pytest.mark.parametrize(
    ("words", "command"),
    [
        ("devices --nope", "dra devices"),
        ("devices -n", "dra devices"),
        ("-n ml host", "dra host"),
        ("host list --nope", "dra host list"),
        ("lint -f ,", "dra lint"),
        ("help nope", "dra"),
    ],
)
def test_an_error_points_to_the_help_of_its_command(words, command):
    done = dra(*words.split())
    assert (done.status, done.err.endswith(f"(see {command} --help)\n")) == (2, True), done.err


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_completion_prints_a_script(shell):
    assert f"_DRA_COMPLETE={shell}_complete" in dra("completion", shell).out


@pytest.mark.parametrize(
    ("words", "count"),
    [
        ("-n default devices", 1),
        ("-nother devices", 0),
        ("--namespace=other -A devices", 1),
        ("-n lint devices", 0),
        ("devices -R --all-namespaces=false -n other", 0),
    ],
)
def test_flags_before_the_command_and_switches(words, count):
    done = dra(*words.split(), "-f", USED, "--no-headers")
    assert (done.status, len(done.rows)) == (0, count)


def test_lists_with_commas():
    files = f"{VENDORS / 'nvidia.yaml'},{VENDORS / 'tpu.yaml'}"
    rows = dra("devices", "-f", files, "-L", "brand,index").rows
    assert rows[0].endswith("BRAND INDEX")
    assert rows[-2] == "tpu.google.com v6e 3 free Google 3"


@contextlib.contextmanager
def on_terminal(*arguments, **variables):
    """Yields a function that reads until a text has appeared."""
    ours, theirs = pty.openpty()
    environment = {**os.environ, "TERM": "xterm", "NO_COLOR": "", **variables}
    command = [sys.executable, "-m", "dra_cli", *map(str, arguments)]
    seen = bytearray()

    def until(text):
        while text not in seen:
            seen.extend(os.read(ours, 4096))
        return bytes(seen)

    with subprocess.Popen(command, stdout=theirs, stderr=theirs, env=environment) as process:
        os.close(theirs)
        try:
            yield until
        finally:
            process.kill()
            os.close(ours)


@pytest.mark.parametrize(("no_color", "colored"), [("", True), ("1", False)])
def test_color_on_a_terminal(no_color, colored):
    with on_terminal("devices", "-f", USED, NO_COLOR=no_color) as until:
        assert (b"\x1b[31mused,tainted\x1b[0m" in until(b"1 device")) == colored


def test_progress_of_a_slow_read_is_shown_and_erased(tmp_path):
    os.mkfifo(pipe := tmp_path / "slow")
    with on_terminal("devices", "-f", pipe) as until:
        until(b"dra: reading ")
        pipe.write_bytes(USED.read_bytes())
        assert b" \rDRIVER" in until(b"1 device")
