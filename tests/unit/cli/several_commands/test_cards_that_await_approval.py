"""What ``dra doctor`` and ``dra explain`` say about a card that awaits approval, and its pod."""

import pytest

from dra_core.control.maintenance import RULE_PREFIX, TAINT_KEY
from dra_core.repair import device_repair, repair_policy
from dra_testing.objects import builders
from dra_testing.objects.small_clusters import GPU, node, running, stored, template, workload
from dra_testing.programs.command_line import dra, write

SINCE = "2020-01-01T00:00:00Z"
CARD = {"driver": GPU, "pool": "n1", "device": "gpu-0"}
COMMAND = f"dra repair start {GPU}/n1/gpu-0 --policy gpus"
UNHEALTHY = {"resourceID": "a.io/gpu=x", "health": "Unhealthy"}
REPORT = [{"allocatedResourcesStatus": [{"name": "claim:gpu", "resources": [UNHEALTHY]}]}]


def tainted(key, effect="NoSchedule"):
    return {"taints": [builders.taint(key, effect)]}


def cordon(device):
    taint = builders.taint(TAINT_KEY, "NoSchedule", value="latched-0")
    return builders.taint_rule(f"{RULE_PREFIX}{device}", CARD | {"device": device}, taint)


def policy(**entry):
    holds = [{"device": "gpu-0"}]
    fault = {"message": "xid 48", "time": SINCE}
    status = {
        "observedGeneration": 1,
        "awaitingApproval": [
            {"card": CARD | {"node": "n1"}, "fault": fault, "holds": holds} | entry
        ],
        "latched": [
            CARD | {"name": "latched-0", "node": "n1", "holds": holds, "fault": "", "since": SINCE}
        ],
    }
    return {**repair_policy.KIND, "metadata": {"name": "gpus", "generation": 1}, "status": status}


def user(device="gpu-0", **status):
    return running("a", f"n1/{device}", "Job", **status)


@pytest.fixture
def run(tmp_path):
    return lambda command, *objects: dra(*command.split(), "-f", write(tmp_path / "c", *objects))


#: What else shows the fault of gpu-0.
SIGNS = {
    "a vendor's taint and a cordon": [*node("n1", tainted("a.io/xid")), cordon("gpu-0"), *user()],
    "a pod's status": [*node("n1", 1), *user(containerStatuses=REPORT)],
    "a lost GPU": [*node("n1", tainted("gpu.nvidia.com/gpu-lost")), *user()],
    "a removed device": [*node("n1", tainted(f"{GPU}/removed")), *user()],
    "the cordon of a function": [*node("n1", 2), cordon("gpu-1"), *user("gpu-1")],
    "an unpublished card": [*node("n1", {"name": "gpu-1"}), *user()],
}


def findings(run, *objects):
    found = run("doctor --min-age=0s -ojson", *objects).json()["findings"]
    return [item for item in found if item["code"] != "rule-orphaned"]


@pytest.mark.parametrize("objects", SIGNS.values(), ids=SIGNS)
def test_doctor_has_one_finding_for_a_waiting_card(run, objects):
    assert findings(run, *objects)
    (finding,) = findings(run, *objects, policy())
    assert finding["code"] == "repair-unapproved"
    assert finding["text"].endswith("it is in use by claim ml/a")
    assert finding["fix"].endswith(COMMAND)


def test_doctor_has_one_finding_for_an_idle_card_with_a_taint(run):
    (finding,) = findings(run, *node("n1", tainted(f"{GPU}/unhealthy")), policy())
    assert finding["code"] == "repair-unapproved"


def test_doctor_has_one_finding_for_a_repair_whose_reboot_waits(run):
    waiting = policy(repair="repair-0")
    repair = {"maintenance": "repair-0", "phase": "Failed", "reason": "NeedsReboot"}
    waiting["status"]["repairs"] = [CARD | repair | {"fault": "xid 48", "since": SINCE}]
    (finding,) = findings(run, *node("n1", 1), waiting)
    assert "waits for approval of its reboot" in finding["text"]


def test_doctor_advises_no_drain_of_an_approved_card_that_waits_for_room(run):
    approval = device_repair.new("repair-0", {"policy": "gpus", "card": CARD, "trigger": "Fault"})
    approval["status"] = {"phase": "Pending"}
    found = findings(run, *node("n1", tainted("a.io/xid")), *user(), approval)
    (finding,) = (item for item in found if item["code"] == "tainted-in-use")
    assert "DeviceRepair repair-0 is Pending" in finding["text"]
    assert "dra drain" not in finding["fix"]


def test_a_waiting_card_is_named_although_its_pool_is_gone(run):
    objects = builders.node("n1"), *node("n2", 1), *user(), policy()
    assert "repair-unapproved" in {item["code"] for item in findings(run, *objects)}
    assert "waits until an administrator" in run("explain pod a -n ml", *objects).out


def test_doctor_still_reports_the_taint_of_another_card(run):
    objects = *node("n1", 1, tainted("a.io/xid")), *user("gpu-1"), policy()
    codes = {item["code"] for item in findings(run, *objects)}
    assert codes == {"repair-unapproved", "tainted-in-use"}


@pytest.mark.parametrize("objects", SIGNS.values(), ids=SIGNS)
def test_explain_names_the_waiting_repair(run, objects):
    text = " ".join(run("explain pod a -n ml", *objects, policy()).out.split())
    assert "runs on n1, but a device is unhealthy" in text
    assert f"waits until an administrator runs: {COMMAND}" in text


@pytest.mark.parametrize("subject", ["pod a", "job/w"])
def test_explain_names_the_taint_of_a_fault_without_a_policy(run, subject):
    job = stored(workload(kind="Job"))
    subject = subject.replace("/w", f"/{job['metadata']['name']}")
    objects = *node("n1", tainted("a.io/xid")), *user(), job, template()
    text = run(f"explain {subject} -n ml", *objects).out
    assert f"device {GPU}/n1/gpu-0 has a fault: its driver has set a.io/xid:NoSchedule" in text


NO_FAULTS = {
    "the effect None": node("n1", tainted("a.io/xid", "None")),
    "another memory layout": node("n1", tainted("gpu.amd.com/memory-partition-conflict")),
    "a cordon": [*node("n1", 1), cordon("gpu-0")],
    "a fault of another card": node("n1", 1, tainted("a.io/xid")),
}


@pytest.mark.parametrize("objects", NO_FAULTS.values(), ids=NO_FAULTS)
def test_explain_calls_no_sound_device_unhealthy(run, objects):
    assert run("explain pod a -n ml", *objects, *user()).rows[0] == "pod ml/a runs on n1"
