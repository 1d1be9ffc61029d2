"""What ``dra doctor`` says about lost devices, CDI files, attachments and missing features."""

import json
from datetime import UTC, datetime, timedelta

import pytest

from dra_core import times
from dra_core.control.maintenance import KIND, TAINT_KEY
from dra_testing.objects import builders
from dra_testing.objects.builders import resource, resource_slice
from dra_testing.programs.command_line import dra

DRIVER = "gpu.example.com"
DEVICE = {"driver": DRIVER, "pool": "n1", "device": "gpu-0"}
SLICE = resource_slice("n1", {"name": "gpu-0"})


def ago(minutes):
    return times.text(datetime.now(UTC) - timedelta(minutes=minutes))


def doctor(*objects, min_age="300"):
    text = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
    return dra("doctor", f"--min-age={min_age}", "-f", "-", stdin=text)


def pod(**spec):
    spec = {"resourceClaims": [{"name": "r", "resourceClaimName": "c"}], **spec}
    spec["containers"] = [{"name": "main"}]
    metadata = {"namespace": "ml", "uid": "pod-uid", "creationTimestamp": ago(90)}
    return resource("Pod", "job", spec, "v1", status={"phase": "Pending"}, **metadata)


def claim(**result):
    status = builders.allocated(
        builders.result(DRIVER, "n1", "gpu-0") | result, pods={"job": "pod-uid"}
    )
    return builders.claim("c", builders.request("r", "gpu"), namespace="ml", status=status)


def attaching_claim(minutes, **statuses):
    allocated = claim(bindingConditions=["Attached"], bindingFailureConditions=["Failed"])
    allocated["status"]["allocation"]["allocationTimestamp"] = ago(minutes)
    conditions = [
        {"type": name, "status": status, "reason": "Fabric", "message": "Connection refused"}
        for name, status in statuses.items()
    ]
    allocated["status"]["devices"] = [DEVICE | {"conditions": conditions}]
    return allocated


def event(name, reason, **fields):
    metadata = {"name": name, "namespace": "ml"}
    return {"apiVersion": "v1", "kind": "Event", "metadata": metadata, "reason": reason, **fields}


def attempt(minutes, uid="pod-uid", **fields):
    fields.update(eventTime=ago(minutes), involvedObject={"kind": "Pod", "name": "job", "uid": uid})
    return event(f"attempt-{minutes}", "BindingConditionsPending", **fields)


def removed_slice():
    taint = {"key": f"{DRIVER}/removed", "effect": "NoSchedule"}
    return resource_slice("n1", {"name": "gpu-0", "taints": [taint]})


@pytest.mark.parametrize("tolerations", [[], [{"operator": "Exists"}]])
def test_a_vanished_device_is_a_warning_without_advice_to_remove_its_taint(tolerations):
    result = doctor(removed_slice(), claim(tolerations=tolerations))
    assert f"warning: pool n1 of driver {DRIVER}: the driver no longer offers" in result.out
    assert "remove the taint" not in result.out
    assert (result.status, result.rows[-1]) == (0, "1 warning")


def test_an_interface_in_its_pod_is_not_lost_unless_it_is_shared():
    allocated = claim()
    entry = DEVICE | {"networkData": {"interfaceName": "net1"}}
    allocated["status"]["devices"] = [entry]
    assert doctor(removed_slice(), allocated).rows == ["no problems"]
    entry["shareID"] = "00000000-0000-4000-8000-000000000001"
    assert "no longer offers" in doctor(removed_slice(), allocated).out


@pytest.mark.parametrize("statuses", ["containerStatuses", "initContainerStatuses"])
def test_a_runtime_that_reads_another_cdi_directory(statuses):
    message = "CDI device injection failed: unresolvable CDI devices k8s.gpu.example.com/claim=x"
    state = {"waiting": {"reason": "CreateContainerError", "message": message}}
    failing = pod(nodeName="n1")
    failing["status"][statuses] = [{"name": "main", "state": state}]
    result = doctor(SLICE, claim(), failing)
    assert result.status == 1
    assert "Pod ml/job: the container runtime on n1 does not find its devices" in result.out
    assert "driver.cdiDir" in result.out
    del failing["spec"]["resourceClaims"]
    assert doctor(SLICE, failing).rows == ["no problems"]


@pytest.mark.parametrize(
    ("statuses", "text"),
    [
        ({}, "nobody has set the condition Attached"),
        ({"Attached": "False"}, "Attached is False: Connection refused"),
        ({"Failed": "True"}, "Failed is True: Connection refused"),
    ],
)
def test_a_stuck_attachment_quotes_its_condition(statuses, text):
    result = doctor(SLICE, pod(), attaching_claim(6, **statuses))
    assert result.status == 1
    assert f"{DRIVER}/n1/gpu-0 of claim c ({text}) [attachment-stuck]" in result.out


def test_a_new_allocation_is_stuck_only_if_it_continues_an_earlier_attempt():
    objects = (SLICE, pod(), attaching_claim(1), attempt(1))
    assert doctor(*objects).status == 0
    assert doctor(*objects, attempt(50)).status == 0
    assert doctor(*objects, attempt(11, uid="earlier-pod")).status == 0
    assert "nobody has set" in doctor(*objects, attempt(11)).out


def test_a_pod_between_failing_attempts_is_stuck():
    repeated = attempt(20, series={"count": 9, "lastObservedTime": ago(1)})
    assert "its devices were allocated 9 times" in doctor(SLICE, pod(), repeated).out
    assert doctor(SLICE, pod(), attempt(8)).status == 0


def test_a_pod_stays_stuck_while_its_device_has_the_longest_taint():
    assert "allocated 2 times" in doctor(SLICE, pod(), attempt(44), attempt(20)).out
    retried = (SLICE, pod(), attaching_claim(2), attempt(1), attempt(26))
    assert doctor(*retried).status == 0, "one failure may have been followed by a queue"
    assert "nobody has set" in doctor(*retried, attempt(50)).out


def test_a_finished_attachment_is_no_problem():
    attached = attaching_claim(8, Attached="True")
    assert doctor(SLICE, pod(), attached, attempt(18), attempt(8)).status == 0
    assert doctor(SLICE, pod(nodeName="n1"), attaching_claim(60)).status == 0


@pytest.mark.parametrize(
    ("min_age", "status"),
    [("0s", 1), ("1m30s", 1), ("90", 1), ("1h", 0), ("9" * 400, 0), ("-1", 2), ("soon", 2)],
    ids=lambda value: str(value)[:5],
)
def test_min_age_is_a_duration_or_a_number_of_seconds(min_age, status):
    assert doctor(SLICE, pod(), attaching_claim(2), min_age=min_age).status == status


def rejection(gate):
    errors = ", ".join(f"spec.devices[{number}]: Invalid value" for number in range(20))
    message = f"feature gate {gate} is off in this cluster or for this node: rejected: [{errors}]"
    return event(gate, "FeatureUnavailable", message=message, reportingComponent=DRIVER)


def test_a_disabled_feature_is_named_without_an_error_for_each_device():
    finding, fix, _ = doctor(SLICE, rejection("DRAListTypeAttributes")).rows
    assert finding == (
        f"info: driver {DRIVER}: its devices are published without their list attributes, "
        "because DRAListTypeAttributes is disabled [fields-dropped]"
    )
    assert fix == "fix: enable the gate if pods need this feature or devices are missing"
    assert doctor(SLICE, rejection("DRANodeAllocatableResources")).out.count("Invalid value") == 1


def rule(name, selector=DEVICE, owners=(), **taint):
    taint = builders.taint("a.io/b", "NoSchedule") | taint
    return builders.taint_rule(
        name, selector, taint, creationTimestamp=ago(90), ownerReferences=owners
    )


OWNER = {**KIND, "name": "fan", "uid": "1"}
DRAIN_RULE = rule("dragoman-maintenance-1", owners=[OWNER], key=TAINT_KEY, value="fan")
FAULTY = {"name": "gpu-0", "taints": [{"key": f"{DRIVER}/unhealthy", "effect": "NoSchedule"}]}


@pytest.mark.parametrize(
    ("objects", "source", "advice"),
    [
        ([SLICE, DRAIN_RULE], "DeviceMaintenance fan", "kubectl describe devicemaintenance fan"),
        ([SLICE, rule("wide")], "DeviceTaintRule wide", "kubectl edit devicetaintrule wide"),
        ([resource_slice("n1", FAULTY)], "the driver", "dra drain"),
    ],
)
def test_the_source_of_a_taint_decides_the_advice(objects, source, advice):
    finding, fix, _ = doctor(*objects, claim()).rows
    assert f"it comes from {source} [tainted-in-use]" in finding
    assert advice in fix


def test_a_rule_is_no_orphan_because_the_files_lack_maintenances():
    assert doctor(SLICE, DRAIN_RULE).rows == ["no problems"]
    other = resource("DeviceMaintenance", "other", {"devices": [DEVICE]}, KIND["apiVersion"])
    text = doctor(SLICE, DRAIN_RULE, other, claim()).out
    assert "it comes from DeviceMaintenance fan" in text
    assert "rule-orphaned" not in text


def test_the_advice_for_an_orphaned_taint_does_not_lead_to_its_missing_maintenance():
    restored = rule("dragoman-maintenance-1", key=TAINT_KEY, value="fan")
    text = doctor(SLICE, restored, claim()).out
    assert "fix: see the finding rule-orphaned of this rule" in text
    assert "[rule-orphaned]" in text
    assert "describe devicemaintenance" not in text


@pytest.mark.parametrize(("name", "is_reported"), [("dragoman-probe-1", False), ("mine", True)])
def test_the_operators_probe_may_select_nothing(name, is_reported):
    unused = rule(name, {"driver": "dragoman-probe.invalid"}, effect="None")
    assert ("rule-without-devices" in doctor(SLICE, unused).out) is is_reported


def test_the_advice_for_a_dead_node_names_the_taint_that_frees_its_devices():
    ready = {"type": "Ready", "status": "Unknown", "lastTransitionTime": ago(60)}
    node = resource("Node", "n1", {}, "v1", status={"conditions": [ready]})
    deleted = pod(nodeName="n1")
    deleted["metadata"]["deletionTimestamp"] = ago(50)
    text = doctor(SLICE, node, deleted, claim()).out
    assert "[pod-overdue]" in text
    assert text.count("powered off, free its devices with the taint node.kubernetes.io/out-of") == 2
