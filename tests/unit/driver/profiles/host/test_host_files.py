"""Profile host with files that are too large, empty, or from a later release."""

import json
import os

import pytest

from dra_testing.host.host_node import Node
from dra_testing.programs.command_line import dra


def nested(level):
    lines = [f"  a{n}: &a{n} {level % ', '.join([f'*a{n - 1}'] * 9)}" for n in range(1, 12)]
    return "\n".join(["sets:", "  a0: &a0 {nodes: [/dev/x]}", *lines])


@pytest.fixture
def node(tmp_path):
    made = Node(tmp_path, {"s": {"nodes": ["/dev/zero"]}}, capture="")
    made.kernel.virtual("zero")
    made.see()
    return made


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (nested("[%s]"), "after expanding YAML aliases"),
        (nested("{<<: [%s]}"), "after expanding YAML aliases"),
        ("sets: &a {s: *a}", "recursive YAML alias"),
        ("sets: " + "[" * 101 + "]" * 101, "deeper than 100 levels"),
        (513 * 2**20, "larger than 1 MiB"),
        (2**20 + 1, "larger than 1 MiB"),
    ],
    ids=["lists", "merges", "recursive", "deep", "large", "no ConfigMap"],
)
def test_sets_have_the_limits_of_other_inputs(node, tmp_path, content, message):
    file = tmp_path / "sets.yaml"
    if isinstance(content, int):
        os.truncate(file, content)
    else:
        file.write_text(content)
    node.see()
    assert message in node.pool.problems["device sets"]
    assert list(node.taints()) == ["s"]
    result = dra("host", "classes", "-f", file)
    assert result.status == 2
    assert message in result.err


@pytest.mark.parametrize("text", ["", "# later\n", "sets:\n", "sets: {}"])
def test_an_empty_file_gets_a_notice(tmp_path, text):
    (tmp_path / "sets.yaml").write_text(text)
    result = dra("host", "classes", "-f", tmp_path / "sets.yaml")
    assert result.status == 0
    assert not result.out.strip()
    assert "names no device set" in result.err


@pytest.mark.parametrize("pattern", ["host-devices.json", "host-claims/*.json"])
def test_the_file_of_a_later_release_stays_untouched(node, pattern):
    node.run("a", "s")
    (file,) = node.folder.glob(pattern)
    later = json.dumps(json.loads(file.read_text()) | {"version": 2, "new": 1})
    file.write_text(later)
    node.reboot()
    assert f"{file} has version 2" in str(node.pool.problems)
    assert (node.paths("a"), node.taints()) == (["/dev/zero"], {"s": ""})
    node.end("a")
    node.configure({"other": {"nodes": ["/dev/zero"]}})
    node.see()
    assert file.read_text() == later
    file.unlink()
    node.see()
    assert not node.pool.problems
