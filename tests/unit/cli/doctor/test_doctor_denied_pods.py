"""``dra doctor`` reports the pods whose claims a policy or a webhook denies."""

import pytest

from dra_testing.objects import builders, denials
from dra_testing.objects.small_clusters import event, node, pod, pod_spec, stored, template
from dra_testing.programs.command_line import dra, write

POLICY = "ValidatingAdmissionPolicy team-a-gpu"
WEBHOOK = "admission webhook gpus.example.com"


@pytest.fixture
def doctor(tmp_path):
    """Returns the findings about denials, by their object."""

    def run(*objects, gpus=None):
        path = write(tmp_path / "cluster", *node("n1", 1), gpus or template(), *objects)
        result = dra("doctor", "-o", "json", "-f", path)
        assert result.status == 0, result
        found = [item for item in result.json()["findings"] if item["code"] == "claim-denied"]
        by_object = {item["object"]: item for item in found}
        assert len(by_object) == len(found)
        return by_object

    return run


def with_metadata(item, **metadata):
    return item | {"metadata": item["metadata"] | metadata}


def from_template(name="p", error=denials.by_policy, **metadata):
    message = denials.of_template(name, error)
    failure = event("Pod", name, "FailedResourceClaimCreation", message)
    failure["lastTimestamp"] = "2026-01-01T10:00:00Z"
    return [with_metadata(pod(name), **metadata), with_metadata(failure, name=name)]


def extended(name="p", error=denials.by_policy, **metadata):
    spec = pod_spec(resources={"limits": {"example.com/gpu": "1"}}, resourceClaims=[])
    conditions = denials.unscheduled(denials.of_extended_resource(name, error))
    return [with_metadata(pod(name, spec, conditions=conditions), **metadata)]


def updated(name="p", error=denials.by_policy):
    spec = pod_spec(resourceClaims=[{"name": "gpu", "resourceClaimName": name}])
    conditions = denials.unscheduled(denials.of_update(name, error))
    claim = stored(builders.claim(name, builders.request("gpu"), namespace="ml"))
    return [pod(name, spec, conditions=conditions), claim]


@pytest.mark.parametrize("denied", [from_template, extended, updated])
def test_each_policy_and_webhook_has_one_finding(doctor, denied):
    findings = doctor(*denied("p"), *denied("q"), *denied("r", denials.by_webhook))
    assert findings.keys() == {POLICY, WEBHOOK}
    assert findings[POLICY]["severity"] == "warning"
    assert findings[POLICY]["text"] == (
        "denies the claims of waiting pods: ml/p, ml/q; "
        f"for ml/p, Kubernetes reports: {denials.POLICY}"
    )
    assert "waiting pods: ml/r;" in findings[WEBHOOK]["text"]


def test_a_finding_spans_namespaces_bindings_and_messages(doctor):
    def otherwise(claim):
        return denials.by_policy(claim).replace("binding 'team-a-gpu'", "binding 'b'") + " now"

    others = (item for n in range(4) for item in extended(f"w{n}", otherwise, namespace="web"))
    findings = doctor(*from_template(), *others)
    assert findings.keys() == {POLICY}
    assert "waiting pods: ml/p, web/w0, web/w1 and 2 more;" in findings[POLICY]["text"]


def test_two_policies_have_two_findings(doctor):
    def by_another(claim):
        return denials.by_policy(claim).replace("team-a-gpu", "one-device")

    findings = doctor(*from_template("p"), *from_template("q", by_another))
    assert findings.keys() == {POLICY, "ValidatingAdmissionPolicy one-device"}


NOT_REPORTED = {
    "the pod is new": from_template(creationTimestamp="9000-01-01T00:00:00Z"),
    "the pod is being deleted": from_template(deletionTimestamp="9000-01-01T00:00:00Z"),
    "the pod is gone": [pod("q"), from_template()[1]],
    "a quota refuses it": from_template(error=lambda _: "forbidden: exceeded quota: gpus"),
    "a webhook is down": extended(error=lambda _: 'failed calling webhook "gpus.example.com"'),
}


@pytest.mark.parametrize("case", NOT_REPORTED)
def test_other_pods_are_not_reported(doctor, case):
    assert doctor(*NOT_REPORTED[case]) == {}


def test_a_replaced_template_ends_the_finding(doctor):
    newer = with_metadata(template(), creationTimestamp="2026-01-01T10:01:00Z")
    assert doctor(*from_template(), gpus=newer) == {}
