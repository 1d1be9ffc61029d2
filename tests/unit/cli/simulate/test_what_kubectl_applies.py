"""What kubectl applies is simulated, and passes ``dra lint``."""

import json

import pytest

from dra_testing.objects.builders import claim_of, request, resource
from dra_testing.objects.small_clusters import GPU, node, pod_spec, template, workload
from dra_testing.programs.command_line import CASES, dra, write

GENERATED = CASES / "generated-name"


def generated(item):
    metadata = dict(item["metadata"])
    return item | {"metadata": {"generateName": f"{metadata.pop('name')}-", **metadata}}


def test_a_pod_with_generate_name():
    done = dra("simulate", "-f", GENERATED)
    assert (done.status, done.rows) == (0, [f"pod default/train- would run on a: {GPU}/a/gpu-0"])
    assert "node a has devices" in dra("explain", "-f", GENERATED).out


@pytest.mark.parametrize(
    "item", [resource("Pod", "p", pod_spec(), "v1", namespace="ml"), workload(kind="Job")]
)
def test_each_object_with_generate_name_is_one_more(tmp_path, item):
    file = write(tmp_path / "a.yaml", *node("a", 2), template(), *[generated(item)] * 3)
    found = dra("simulate", "-f", file, "-o", "json").json()["workloads"]
    assert [outcome["fitting"] for outcome in found] == [1, 1, 0]
    explained = dra("explain", "-f", file, "-o", "json").json()
    assert explained["facts"].get("waiting", len(explained["details"])) == 3


def test_an_annotation_without_a_value_is_no_error():
    assert dra("lint", CASES / "empty-annotation.yaml").status == 0


def without_values(item):
    empty = {"example.com/owner": None}
    return item | {"metadata": item["metadata"] | {"labels": empty, "annotations": empty}}


def test_null_in_any_map_is_the_empty_value(tmp_path):
    wanted = template(request("gpu", capacity={"requests": {"memory": None}}))
    wanted["spec"]["metadata"] = {"annotations": {"example.com/owner": None}}
    shared = {"allowMultipleAllocations": True, "capacity": {"memory": {"value": "1"}}}
    objects = [*node("a", shared), wanted, workload()]
    file = write(tmp_path / "a.yaml", *map(without_values, objects))
    for command in ("lint", "simulate"):
        done = dra(command, "-f", file)
        assert done.status == 0, done


def test_a_claim_without_requests(tmp_path):
    claim = resource("ResourceClaim", "none", {}, namespace="ml")
    spec = pod_spec(resourceClaims=[{"name": "none", "resourceClaimName": "none"}])
    done = dra("simulate", "-f", write(tmp_path / "a.yaml", *node("a", 1), claim, workload(spec)))
    assert done.status == 0, done


def test_a_whole_number_in_json_can_have_a_point():
    text = json.dumps(node("a", 1)[1]).replace('"generation": 1', '"generation": 12.0')
    assert dra("lint", "-", stdin=text).status == 0
    assert dra("devices", "-f", "-", "-o", "name", stdin=text).rows == [f"{GPU}/a/gpu-0"]
    assert dra("lint", "-", stdin=text.replace("12.0", "12.5")).status == 1


def test_a_claim_without_a_name_is_refused(tmp_path):
    claim = claim_of(f"{GPU}/a/gpu-0")
    del claim["metadata"]["name"]
    done = dra("devices", "-f", write(tmp_path / "a.yaml", *node("a", 1), claim))
    assert (done.status, done.out) == (1, "")
    assert "document 4: a ResourceClaim has neither metadata.name nor generateName" in done.err


@pytest.mark.parametrize(
    ("field", "message"),
    [("env: {NOTE: }", "env: NOTE has no value"), ("usb: [{serial: }]", "serial: has no value")],
)
def test_a_field_of_a_device_set_without_a_value(field, message):
    assert message in dra("lint", "-", stdin=f"sets: {{s: {{nodes: [/dev/a], {field}}}}}").out


@pytest.mark.parametrize(
    "expression",
    [f"device.driver in [{', '.join(f'SN{n}' for n in range(400))}]", "z" * 5000, "1 1 " * 400],
    ids=["serial numbers", "long name", "syntax"],
)
def test_errors_of_an_expression_are_few_and_short(expression):
    done = dra("cel", expression)
    assert (done.status, done.rows[0]) == (1, "does not compile")
    assert len(done.out) < 2000


def test_the_caret_points_into_the_part_of_a_long_line():
    padding = "true && " * 100
    for wrong, files in (("zz", ()), ("device.attributes['a'].zz", ("-f", GENERATED))):
        out = dra("cel", f"{padding}{wrong} && {padding}true", *files).out
        *_, line, caret = out.splitlines()
        assert (line[len(caret) - 1 :].lstrip(".")[:2], len(line) < 140) == ("zz", True)
