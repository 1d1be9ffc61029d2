"""What ``dra explain`` and ``dra lint`` say about the first mistakes with a new driver."""

import pytest

from dra_testing.objects.builders import request
from dra_testing.objects.small_clusters import GPU, node, pod, running, template
from dra_testing.programs.command_line import dra, write

CORES = {
    "attributes": {"kind": {"string": "cores"}, "numa": {"string": "0"}},
    "allowMultipleAllocations": True,
    "capacity": {
        "cores": {"value": "8", "requestPolicy": {"default": "1", "validValues": ["1", "4"]}}
    },
}
CCX = {"attributes": {"kind": {"string": "ccx"}, "numa": {"int": 0}}}


def selecting(name, condition, **fields):
    expression = f'device.attributes["{GPU}"].{condition}'
    return request(name, selectors=[{"cel": {"expression": expression}}], **fields)


@pytest.mark.parametrize(
    ("kind", "amounts", "expected"),
    [
        ("cores", {"cores": "5"}, "request a asks for 5 cores, but the driver allows at most 4"),
        ("cores", {"core": "1"}, 'no device has the capacity "core"'),
        ("ccx", {"cores": "1"}, 'no device that request a selects has the capacity "cores"'),
    ],
)
def test_a_capacity_is_named_and_no_other_kind_is_suggested(explain, kind, amounts, expected):
    asked = selecting("a", f'kind == "{kind}"', capacity={"requests": amounts})
    text = explain(*node("n1", CORES, CCX), template(asked))
    assert expected in text.splitlines()[0]
    assert "(tried)" in text
    assert " and without" not in text


def test_values_of_different_types_never_match(explain):
    requests = [selecting("c", 'kind == "cores"'), selecting("m", 'kind == "ccx"')]
    asked = template(*requests, constraints=[{"matchAttribute": f"{GPU}/numa"}])
    text = explain(*node("n1", CORES, CCX), asked)
    assert "c has strings and m has integers, which never match" in text.splitlines()[0]


@pytest.mark.parametrize("name", [GPU, "mine"])
def test_a_driver_without_a_class_is_named(explain, name):
    text = explain(
        *node("n1", 1)[:2], *node("n2", 1, driver="fpga.io"), template(request("a", name))
    )
    assert f"driver {GPU} publishes devices, but has no DeviceClass" in text


def test_a_driver_without_a_class_is_named_in_a_snapshot_without_classes(explain):
    header = {"kind": "ClusterSnapshot", "spec": {"minor": 37, "kinds": ["DeviceClass"]}}
    assert "but has no DeviceClass; reinstall" in explain(header, *node("n1", 1)[:2], template())


@pytest.mark.parametrize("version", ["535.104.05", "535.0"])
def test_a_misspelt_version_gets_no_unrelated_advice(explain, tmp_path, version):
    objects = node("n1", {"attributes": {"v": {"version": "535.104.5"}}})
    objects.append(template(selecting("a", f'v.isGreaterThan(semver("{version}"))')))
    for text in (explain(*objects), dra("lint", write(tmp_path / "c.yaml", *objects)).out):
        assert "write MAJOR.MINOR.PATCH" in text
        assert "semver(…)" not in text
        assert "has(…)" not in text


def test_each_unmet_binding_condition_is_quoted_or_called_unset(explain):
    claim, _ = running("c", "n1/gpu-0")
    (result,) = claim["status"]["allocation"]["devices"]["results"]
    result["bindingConditions"] = ["Powered", "Attached", "Ready"]
    common = {"reason": "R", "lastTransitionTime": "2026-01-01T00:00:00Z"}
    conditions = [
        {"type": "Powered", "status": "True", "message": "on", **common},
        {"type": "Attached", "status": "False", "message": "Connection refused", **common},
    ]
    device = {"driver": GPU, "pool": "n1", "device": "gpu-0"}
    claim["status"]["devices"] = [device | {"conditions": conditions}]
    waiting = pod("p", resourceClaimStatuses=[{"name": "gpu", "resourceClaimName": "c"}])
    text = explain(*node("n1", 1), claim, waiting)
    assert "Attached is False: Connection refused; nobody has set Ready yet" in text
    assert "Powered" not in text


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        pytest.param('["gpu"].model', "model", id="a short domain"),
        pytest.param('["gpu"].version', "version", id="a short domain, and the name of a type"),
        pytest.param('["model"].version', "model", id="no domain, and the name of a type"),
    ],
)
def test_the_hint_for_a_domain_that_is_also_an_attribute(written, meant, tmp_path):
    attributes = {name: {"string": "a"} for name in ("gpu", "model", "version")}
    selector = {"cel": {"expression": f'device.attributes{written} == "a"'}}
    claim = template(request("gpu", selectors=[selector]))
    file = write(tmp_path / "all.yaml", *node("n1", {"attributes": attributes}), claim, pod("p"))
    out = dra("explain", "ml/p", "-f", file).out
    assert f'did you mean device.attributes["gpu.example.com"].{meant}?' in out
    assert "(tried)" in out
