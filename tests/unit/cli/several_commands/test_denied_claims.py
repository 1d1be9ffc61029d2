"""An admission policy or a webhook has denied the claim of a waiting pod."""

import pytest

from dra_core.wire.pods import POD_CLAIM_NAME
from dra_testing.objects import builders, denials
from dra_testing.objects.small_clusters import event, node, pod, pod_spec, stored, template
from dra_testing.programs.command_line import dra, write

RESOURCE = "example.com/gpu"


def with_metadata(item, **metadata):
    return item | {"metadata": item["metadata"] | metadata}


def failure(name, message, minute=0):
    recorded = event("Pod", name, "FailedResourceClaimCreation", message)
    recorded["lastTimestamp"] = f"2026-01-01T10:{minute:02}:00Z"
    recorded["involvedObject"]["uid"] = name
    return with_metadata(recorded, name=f"{name}.{minute}")


def from_template(name="p", error=denials.by_policy, spec=None):
    return [pod(name, spec), failure(name, denials.of_template(name, error))]


def extended(name, message, count=1, namespace="ml"):
    spec = pod_spec(resources={"limits": {RESOURCE: str(count)}}, resourceClaims=[])
    waiting = pod(name, spec, conditions=denials.unscheduled(message))
    return with_metadata(waiting, namespace=namespace)


def denied_extended(name="p", error=denials.by_policy, **options):
    return extended(name, denials.of_extended_resource(name, error), **options)


def own_claim(*requests):
    owner = {"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "p", "controller": True}
    metadata = {"ownerReferences": [owner], "annotations": {POD_CLAIM_NAME: "gpu"}}
    return stored(builders.claim("p-x", *requests, namespace="ml", **metadata))


def with_claim(name, message, *, count=1, namespace="ml", status=None, labels=None, **spec):
    """Returns a waiting pod, and the claim that it names."""
    claim = f"{name}-gpu-x"
    spec = pod_spec(resourceClaims=[{"name": "gpu", "resourceClaimName": claim}], **spec)
    waiting = pod(name, spec, conditions=denials.unscheduled(message))
    named = stored(builders.claim(claim, builders.request("gpu", count=count)))
    named["status"] = status or {}
    named["metadata"]["labels"] = labels or {}
    return [with_metadata(item, namespace=namespace) for item in (waiting, named)]


def denied_update(name="p", error=denials.by_policy, what="finalizer", **options):
    return with_claim(name, denials.of_update(f"{name}-gpu-x", error, what), **options)


def denied_extended_update(name="p"):
    claim = f"{name}-extended-resources-5n967"
    return extended(name, denials.of_update(claim, what="allocation and reservation"))


def outage(_claim):
    return 'Internal error occurred: failed calling webhook "gpus.example.com": connection refused'


@pytest.fixture
def ask(tmp_path):
    """Runs a command on a cluster with one device."""

    def run(objects, *words):
        host, devices, device_class = node("n1", 1)
        device_class["spec"]["extendedResourceName"] = RESOURCE
        cluster = write(tmp_path / "cluster", host, devices, device_class, template(), *objects)
        return dra(*words, "-f", cluster)

    return run


@pytest.fixture
def simulate(ask, tmp_path):
    """Simulates a new pod of another team."""
    new = (template(), builders.pod("new", pod_spec()))
    path = write(tmp_path / "new", *(with_metadata(item, namespace="team-a") for item in new))
    return lambda objects: ask(objects, "simulate", "-f", path)


TWO_CLAIMS = pod_spec(
    resourceClaims=[{"name": name, "resourceClaimTemplateName": "gpu"} for name in ("gpu", "more")]
)
DENIED = {
    "a template": from_template(),
    "a template, by a webhook": from_template(error=denials.by_webhook),
    "an extended resource": [denied_extended()],
    "an extended resource, by a webhook": [denied_extended(error=denials.by_webhook)],
    "a replica that found no device": [extended("p", denials.NO_DEVICES), denied_extended("q")],
    "its second claim": [
        pod("p", TWO_CLAIMS),
        own_claim(),
        failure("p", denials.of_template("p", entry="more")),
    ],
}
#: The objects, and how the explanation names the claim.
DENIED_UPDATES = {
    "the finalizer": (denied_update(), "claim p-gpu-x"),
    "the finalizer, by a webhook": (denied_update(error=denials.by_webhook), "claim p-gpu-x"),
    "the allocation": (denied_update(what="allocation and reservation"), "claim p-gpu-x"),
    "the reservation": (denied_update(what="reservation"), "claim p-gpu-x"),
    "a replica that found no device": (
        [*with_claim("p", denials.NO_DEVICES), *denied_update("q")],
        "claim p-gpu-x",
    ),
    "an extended resource": ([denied_extended_update()], f"the claim for {RESOURCE}"),
    "an extended resource of a replica that found no device": (
        [extended("p", denials.NO_DEVICES), denied_extended_update("q")],
        f"the claim for {RESOURCE}",
    ),
}
NOT_DENIED = {
    "a webhook is down during an update": denied_update(error=outage),
    "the update of another team's equal claim is denied": [
        *with_claim("p", denials.NO_DEVICES),
        *denied_update("q", namespace="web"),
    ],
    "the update of a claim without its label is denied": [
        *with_claim("p", denials.NO_DEVICES, labels={"cost": "ml"}),
        *denied_update("q"),
    ],
    "the update is denied for a pod that can use other nodes": [
        *with_claim("p", denials.NO_DEVICES, nodeSelector={"kubernetes.io/hostname": "n1"}),
        *denied_update("q"),
    ],
    "the update of a larger claim is denied": [
        *with_claim("p", denials.NO_DEVICES),
        *denied_update("q", count=2),
    ],
    "a new pod": [pod("p")],
    "a new pod beside a denied one": [pod("p"), *from_template("q")],
    "its claim exists by now": [*from_template(), own_claim(builders.request("gpu"))],
    "a later attempt failed otherwise": [*from_template(), failure("p", "timeout", minute=1)],
    "the template is newer": [
        *from_template(),
        with_metadata(template(), creationTimestamp="2026-01-01T10:01:00Z"),
    ],
    "an earlier pod of its name": [with_metadata(pod("p"), uid="new"), from_template()[1]],
    "a webhook is down": [denied_extended(error=outage)],
    "another namespace is denied": [
        extended("p", denials.NO_DEVICES),
        denied_extended("q", namespace="web"),
    ],
    "a larger request is denied": [
        extended("p", denials.NO_DEVICES),
        denied_extended("q", count=2),
    ],
}


@pytest.mark.parametrize("case", DENIED)
def test_a_denied_pod_gets_no_device(simulate, case):
    answer = simulate(DENIED[case])
    assert answer.status == 0, answer


@pytest.mark.parametrize("case", NOT_DENIED)
def test_any_other_pod_competes(simulate, case):
    assert "in use by pod ml/p" in simulate(NOT_DENIED[case]).out


@pytest.mark.parametrize("case", DENIED)
def test_the_denial_is_the_cause(ask, case):
    rule = denials.WEBHOOK if "webhook" in case else denials.POLICY
    subject = "from template gpu" if "Event" in str(DENIED[case]) else f"for {RESOURCE}"
    first_line = ask(DENIED[case], "explain", "ml/p").rows[0]
    assert first_line.startswith(
        f"pod ml/p is pending: no claim could be created {subject}: {rule}"
    )


@pytest.mark.parametrize("case", DENIED_UPDATES)
def test_a_pod_whose_claim_may_not_be_updated_gets_no_device(simulate, case):
    objects, _ = DENIED_UPDATES[case]
    answer = simulate(objects)
    assert answer.status == 0, answer


@pytest.mark.parametrize("case", DENIED_UPDATES)
def test_a_denied_update_is_the_cause(ask, case):
    objects, claim = DENIED_UPDATES[case]
    rule = denials.WEBHOOK if "webhook" in case else denials.POLICY
    answer = ask(objects, "explain", "ml/p")
    assert answer.rows[0].startswith(
        f"pod ml/p is pending: the scheduler may not update {claim}: {rule}"
    )
    assert "devices do not block" not in answer.out


def test_an_update_that_has_succeeded_since_is_not_denied(ask):
    result = {"request": "gpu", "driver": "gpu.example.com", "pool": "n1", "device": "gpu-0"}
    status = {
        "allocation": {"devices": {"results": [result]}},
        "reservedFor": [{"resource": "pods", "name": "p", "uid": "p"}],
    }
    assert "may not update" not in ask(denied_update(status=status), "explain", "ml/p").out


def test_replicas_whose_claims_may_not_be_updated_share_an_explanation(ask):
    objects = [*denied_update("p", denials.by_webhook), *denied_update("q", denials.by_webhook)]
    answer = ask(objects, "explain", "-A").out
    assert "pods ml/p, ml/q are pending: the scheduler may not update" in answer


@pytest.mark.parametrize("case", NOT_DENIED)
def test_no_other_pod_is_said_to_be_denied(ask, case):
    assert "denied" not in ask(NOT_DENIED[case], "explain", "ml/p").out


def test_a_queued_pod_would_be_denied_after_its_gates_are_removed(ask):
    gated = from_template(spec=pod_spec(schedulingGates=[{"name": "queue"}]))
    assert denials.POLICY in ask(gated, "explain", "ml/p").rows[0]


def test_replicas_share_an_explanation_although_a_webhook_names_their_claims(ask):
    objects = [*from_template("p", denials.by_webhook), *from_template("q", denials.by_webhook)]
    assert "pods ml/p, ml/q are pending: no claim could" in ask(objects, "explain", "-A").out


def test_an_equal_pod_of_another_team_has_its_own_explanation(ask):
    objects = [denied_extended(), extended("q", denials.NO_DEVICES, namespace="web")]
    answer = ask(objects, "explain", "-A").out
    assert "pod ml/p is pending: no claim could" in answer
    assert "pod web/q is pending\n" in answer
