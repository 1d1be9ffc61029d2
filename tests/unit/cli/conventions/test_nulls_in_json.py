"""A JSON file is searched for null fields only if its text can have one."""

import json

import pytest

from dra_cli.inputs import documents
from dra_testing.programs import work


def dump(path, command):
    """Writes pods with the null that an API server writes, and this command in the first."""
    pods = []
    for number in range(50):
        container = {"name": "a", "command": [command if number == 0 else "true"]}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": f"p{number}"}}
        pod["spec"] = {"containers": [container]}
        pod["status"] = {"conditions": [{"type": "Ready", "lastProbeTime": None}]}
        pods.append(pod)
    path.write_text(json.dumps({"kind": "List", "items": pods}))
    return str(path)


@pytest.mark.parametrize(
    "command",
    [
        pytest.param("tail -f /dev/null", id="a path"),
        pytest.param("{ true >/dev/null }", id="a path before a brace"),
        pytest.param("echo null and void", id="a word"),
        pytest.param('{"creationTimestamp":null}', id="compact JSON"),
        pytest.param('{"a": null, "b": 1}', id="JSON with spaces"),
    ],
)
def test_null_in_a_string_causes_no_more_work(command, tmp_path):
    def steps(file):
        return work.steps(lambda: list(documents.load(file)))

    plain = steps(dump(tmp_path / "plain.json", "sleep 1d"))
    assert steps(dump(tmp_path / "null.json", command)) < 1.2 * plain


@pytest.mark.parametrize("before", ["", " ", "   ", "\t", "\n", "\r\n"], ids=repr)
@pytest.mark.parametrize("after", ["}", " }", "\r\n}", ',"name":"p"}', '\t,"name":"p"}'], ids=repr)
def test_a_null_field_is_dropped_with_any_spacing(before, after, tmp_path):
    file = tmp_path / "pod.json"
    file.write_text(f'{{"apiVersion":"v1","kind":"Pod","metadata":{{"labels":{before}null{after}}}')
    (document,) = documents.load(str(file))
    assert "labels" not in document.data["metadata"]
