"""Each kind of file is refused above its limit, without being read or expanded."""

import json

import pytest

from dra_core import input_limits
from dra_testing.programs.command_line import dra

CLASS = """apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: a}
spec:
  config:
  - opaque:
      driver: a.example.com
      parameters:
"""
TOO_MANY = "additional values after expanding YAML aliases"


def parameters(*lines):
    return CLASS + "".join(f"        {line}\n" for line in lines)


def aliases(first, *counts):
    levels = (f"a{n + 1}: &a{n + 1} [{f'*a{n},' * count}]" for n, count in enumerate(counts))
    return parameters(f"a0: &a0 {first}", *levels)


@pytest.fixture
def huge(tmp_path):
    path = tmp_path / "huge"
    with path.open("wb") as file:
        file.truncate(2**31)
    return path


@pytest.mark.parametrize(
    ("command", "limit"),
    [("lint", 512), ("devices --kubeconfig", 64), ("host classes -f", 1), ("host convert", 512)],
)
def test_a_huge_file_is_refused_by_its_size(huge, command, limit):
    result = dra(*command.split(), huge)
    assert f"larger than {limit} MiB" in result.out + result.err


def test_a_huge_configuration_of_containerd_is_refused(huge, tmp_path):
    result = dra("doctor", "--node", "--kubelet-root", tmp_path, "--containerd-config", huge)
    assert "larger than 16 MiB" in result.err


@pytest.mark.parametrize("field", ["tokenFile", "client-certificate"])
def test_a_huge_credential_is_refused(huge, tmp_path, field):
    kubeconfig = {
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        "clusters": [{"name": "c", "cluster": {"server": "https://127.0.0.1:1"}}],
        "users": [{"name": "u", "user": {field: str(huge)}}],
    }
    (tmp_path / "config").write_text(json.dumps(kubeconfig))
    assert "larger than 16 MiB" in dra("devices", "--kubeconfig", tmp_path / "config").err


def test_aliases_of_a_long_string_count_by_its_characters():
    assert TOO_MANY in dra("lint", "-", stdin=aliases("x" * 100_000, 100, 100)).err
    assert TOO_MANY not in dra("lint", "-", stdin=aliases("x", 100, 100)).err


@pytest.mark.parametrize(
    "value",
    ["9" * 4000, "\N{ROCKET}" * 30, '"' + "\\x01" * 30 + '"'],
    ids=["long number", "emoji", "control characters"],
)
def test_aliases_count_by_the_characters_that_they_take_in_json(monkeypatch, value):
    monkeypatch.setattr(input_limits, "MAX_ALIASED", 1000)
    assert TOO_MANY in dra("lint", "-", stdin=aliases(value, 10, 50)).err
    assert TOO_MANY not in dra("lint", "-", stdin=aliases("x" * 20, 10, 50)).err


@pytest.mark.parametrize(
    "document",
    [
        aliases("1", 20, 30),
        parameters("a: &a {" + ",".join(f"k{n}: 1" for n in range(30)) + "}")
        + "".join(f"        b{n}: {{<<: *a}}\n" for n in range(20)),
    ],
    ids=["aliases", "merges"],
)
def test_aliases_count_for_the_whole_file(monkeypatch, document):
    monkeypatch.setattr(input_limits, "MAX_ALIASED", 1000)
    assert TOO_MANY not in dra("lint", "-", stdin=document).err
    assert TOO_MANY in dra("lint", "-", stdin=f"{document}---\n{document}").err


@pytest.mark.parametrize("document", ["{}\n", "---\n"], ids=["JSON", "empty YAML"])
def test_documents_are_counted(monkeypatch, document):
    monkeypatch.setattr(input_limits, "MAX_DOCUMENTS", 10)
    assert "more than 10 documents" in dra("lint", "-", stdin=document * 12).err
