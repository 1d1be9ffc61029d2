"""``dra lint`` tells a newcomer that it cannot check the output of ``kubectl describe``."""

import textwrap

import pytest

from dra_testing.programs.command_line import dra, write

NOTICE = "the output of kubectl describe cannot be checked; use: kubectl get -o yaml"
SLICE = """\
Name:         node-a-gpus
Namespace:
API Version:  resource.k8s.io/v1
Kind:         ResourceSlice
Events:       <none>
"""
POD = """\
Name:             trainer
Namespace:        ml
Annotations:      example.com/owner: team
"""


@pytest.mark.parametrize(
    ("text", "status"),
    [
        pytest.param(SLICE, 0, id="valid YAML"),
        pytest.param(SLICE.replace("\n", "\r\n"), 0, id="from Windows"),
        pytest.param(POD, 2, id="invalid YAML"),
        pytest.param(f"$ kubectl describe pod\n{POD}", 2, id="with the command"),
    ],
)
def test_a_described_object_gets_a_notice(text, status, tmp_path):
    result = dra("lint", write(tmp_path / "object.txt", text))
    assert f"object.txt: {NOTICE}" in result.err
    assert result.status == status


def test_standard_input_gets_the_notice_too():
    result = dra("lint", "-", stdin=SLICE)
    assert f"standard input: {NOTICE}" in result.err
    assert result.status == 2


@pytest.mark.parametrize(
    "text",
    [
        pytest.param("Name: app\nNamespace: ml\n", id="settings with the same keys"),
        pytest.param(
            f"kind: ConfigMap\ndata:\n  a: |\n{textwrap.indent(POD, '    ')}", id="quoted"
        ),
    ],
)
def test_other_yaml_gets_no_notice(text, tmp_path):
    assert "kubectl describe" not in dra("lint", write(tmp_path / "other.yaml", text)).err
