"""``dra simulate`` and ``dra explain`` account for fields that the API server drops."""

import json

import pytest

from dra_core.wire.versions import from_v1
from dra_testing.objects.builders import device_class, request, resource
from dra_testing.objects.small_clusters import GPU, node, pod, pod_spec, stored, template, workload
from dra_testing.programs.command_line import dra, write

GATE = "DRADerivedAttributes"
CONSTRAINTS = [{"matchAttribute": "derived/s"}]
ATTRIBUTES = [{"name": "derived/s", "expression": "1"}]
DERIVED = template(request("gpu", derivedAttributes=ATTRIBUTES), constraints=CONSTRAINTS)
DROPPED = stored(template(constraints=CONSTRAINTS))
TOLERATING = template(request("gpu", tolerations=[{"operator": "Exists"}]))
PRIORITIZED = template({"name": "gpu", "firstAvailable": [{"name": "a", "deviceClassName": GPU}]})


@pytest.fixture
def run(tmp_path):
    def with_snapshot(command, gates, *manifests, minor=37, existing=()):
        spec = {"minor": minor, "kinds": ["Node", "Pod"], "server": {"gates": gates}}
        header = {"kind": "ClusterSnapshot", "spec": spec}
        snapshot = write(tmp_path / "snapshot", header, *node("n1", 1), *existing)
        files = f"{write(tmp_path / 'new', workload(), *manifests)},{snapshot}"
        return dra(*command.split(), "-f", files)

    return with_snapshot


@pytest.mark.parametrize("version", ["v1", "v1beta2", "v1beta1"])
@pytest.mark.parametrize(
    ("gate", "minor", "manifest", "statuses"),
    [
        (GATE, 37, DERIVED, (0, 1)),
        ("DRAPrioritizedList", 35, PRIORITIZED, (0, 1)),
        ("DRADeviceTaints", 35, TOLERATING, (0, 0)),
        ("DRAAdminAccess", 35, template(request("gpu", adminAccess=True)), (0, 0)),
        (
            "DRAConsumableCapacity",
            35,
            template(request("gpu", capacity={"requests": {"x": "1"}})),
            (1, 0),
        ),
        ("DRAConsumableCapacity", 35, template(constraints=[{"distinctAttribute": "a/b"}]), (1, 1)),
    ],
)
def test_every_gated_field_is_dropped(*, run, version, gate, minor, manifest, statuses):
    enabled = run("simulate", {gate: True}, from_v1(manifest, version), minor=minor)
    disabled = run("simulate", {gate: False}, from_v1(manifest, version), minor=minor)
    assert (enabled.status, disabled.status) == statuses
    assert f"{gate} is disabled" in disabled.err
    assert gate not in enabled.err


def test_the_extended_resource_of_a_class_is_dropped(run):
    manifest = device_class("new", GPU)
    manifest["spec"]["extendedResourceName"] = "example.com/gpu"
    user = workload(pod_spec(resources={"limits": {"example.com/gpu": "1"}}, resourceClaims=[]))
    for is_enabled in (True, False):
        result = run("simulate", {"DRAExtendedResource": is_enabled}, manifest, user, minor=35)
        assert (result.status == 0) is is_enabled


@pytest.mark.parametrize(
    ("flag", "gates", "status"),
    [
        ("", None, 0),
        (f"--feature-gates={GATE}=true", {GATE: False}, 0),
        ("--kubernetes-version=1.37", {GATE: False}, 0),
        ("--feature-gates=DRAListTypeAttributes=true", {GATE: False}, 1),
    ],
)
def test_flags_win_and_unknown_gates_drop_nothing(run, flag, gates, status):
    assert run(f"simulate {flag}", gates, DERIVED).status == status


def test_applying_again_changes_nothing_whether_the_field_was_stored_or_not(run):
    assert run("simulate", {GATE: False}, DERIVED, existing=[stored(DERIVED)]).status == 0
    result = run("simulate", {GATE: False}, DERIVED, existing=[DROPPED])
    assert result.status == 1
    assert "immutable" not in result.out


def test_kubernetes_134_keeps_tolerations(run):
    result = run("simulate", {"DRADeviceTaints": False}, TOLERATING, minor=34)
    assert result.status == 0
    assert "drop" not in result.err


def test_a_null_is_accepted_and_a_typo_in_a_dropped_field_is_refused(run):
    with_null = template(request("gpu", derivedAttributes=ATTRIBUTES), constraints=None)
    assert run("simulate", {GATE: False}, with_null).status == 0
    with_typo = template(request("gpu", derivedAttributes=[{"nmae": "derived/s"}]))
    assert "would refuse" in run("simulate", {GATE: False}, with_typo).out


@pytest.mark.parametrize(
    ("gates", "claim", "expected"),
    [
        ({GATE: False}, DROPPED, f"because the feature gate {GATE} is disabled"),
        ({GATE: False}, DERIVED, f"because the feature gate {GATE} is disabled"),
        (None, DROPPED, f"if the feature gate {GATE} is disabled"),
        ({GATE: True}, DROPPED, "satisfy matchAttribute"),
        (
            {GATE: False},
            template(constraints=[{"matchAttribute": "a/b"}]),
            "satisfy matchAttribute",
        ),
    ],
)
def test_explain_names_the_gate_only_for_a_trace(run, gates, claim, expected):
    result = run("explain deployment/app -n ml", gates, claim)
    assert expected in result.rows[0]
    assert (GATE in result.out) == (GATE in expected)


APPLIED = json.dumps(resource("ResourceClaim", "c", TOLERATING["spec"]["spec"]))


@pytest.mark.parametrize(
    "applied",
    [
        APPLIED,
        "{",
        "[]",
        '{"kind": "ResourceClaim"}',
        json.dumps(resource("ResourceClaim", "c", {"devices": {"requests": [1, {"exactly": []}]}})),
    ],
)
def test_the_last_applied_configuration_is_a_trace(run, applied):
    annotations = {"kubectl.kubernetes.io/last-applied-configuration": applied}
    spec = template(request("gpu", count=2))["spec"]["spec"]
    claim = stored(resource("ResourceClaim", "c", spec, namespace="ml", annotations=annotations))
    user = pod("p", pod_spec(resourceClaims=[{"name": "gpu", "resourceClaimName": "c"}]))
    result = run("explain -A", {"DRADeviceTaints": False}, claim, user)
    assert "can never fit" in result.out
    assert ("DRADeviceTaints" in result.out) == (applied == APPLIED)


def test_dropped_tolerations_are_not_blamed_for_an_unmet_constraint(run):
    annotations = {"kubectl.kubernetes.io/last-applied-configuration": APPLIED}
    spec = template(constraints=[{"matchAttribute": "a/b"}])["spec"]["spec"]
    claim = stored(resource("ResourceClaim", "c", spec, namespace="ml", annotations=annotations))
    user = pod("p", pod_spec(resourceClaims=[{"name": "gpu", "resourceClaimName": "c"}]))
    result = run("explain pod/p -n ml", {"DRADeviceTaints": False}, claim, user)
    assert "satisfy matchAttribute" in result.rows[0]
    assert "DRADeviceTaints" in result.out


def test_a_field_of_several_requests_is_named_once(run):
    requests = [request(name, derivedAttributes=ATTRIBUTES) for name in ("a", "b")]
    result = run("simulate", {GATE: False}, template(*requests, constraints=CONSTRAINTS))
    assert result.err.count("exactly.derivedAttributes") == 1
