"""All repairs of a policy share its pod template."""

import copy
from dataclasses import replace
from types import SimpleNamespace

import pytest

from dra_core.model.devices import DeviceId
from dra_core.repair import guard_pods, pauses, repair_pods
from dra_core.repair.repair_progress import Phase, Repair

JOB = SimpleNamespace(timeout=60, device_class="gpu")
REPAIR = Repair(
    device=DeviceId("gpu.example.com", "n1", "gpu-0"),
    name="r",
    node="n1",
    phase=Phase.TESTING,
    since=None,
    fault=SimpleNamespace(text="Xid 79"),
)
DO_NOT_DISRUPT = "karpenter.sh/do-not-disrupt"


def test_the_pod_for_one_card_leaves_nothing_in_the_template():
    container = {"name": "reset", "env": [{"name": "A"}], "resources": {"claims": []}}
    template = {
        "metadata": {"labels": {"team": "a"}, "annotations": {"note": "b"}},
        "spec": {"containers": [container], "tolerations": [], "affinity": {}},
    }
    before = copy.deepcopy(template)

    pod = repair_pods.pod(template, JOB, "policy", REPAIR, {})

    assert {"name": "REPAIR_NODE", "value": "n1"} in pod["spec"]["containers"][0]["env"]
    assert template == before


@pytest.mark.parametrize(
    ("metadata", "expected"),
    [
        (None, "true"),
        ({"annotations": {"note": "b"}}, "true"),
        ({"annotations": {DO_NOT_DISRUPT: "false"}}, "false"),
        ({"annotations": {DO_NOT_DISRUPT: "30m"}}, "30m"),
    ],
)
def test_each_pod_keeps_karpenter_off_its_node_unless_the_template_decides(metadata, expected):
    template = {"metadata": metadata, "spec": {"containers": [{"name": "reset"}]}}
    repairs = (replace(REPAIR, phase=Phase.REPAIRING), REPAIR, REPAIR.with_pod(is_probe=True))
    pods = [repair_pods.pod(template, JOB, "policy", repair, {}) for repair in repairs]
    pods.append(pauses.gate(template, "policy", REPAIR, 60, ""))
    pods.append(pauses.holder(template, "policy", REPAIR, 60, ["nvidia/driver"]))
    pods.append(guard_pods.guard(template, "policy", REPAIR, "", None))
    pods.append(guard_pods.keeper(template, "policy", REPAIR))

    values = {repair_pods.role_of(p): p["metadata"]["annotations"][DO_NOT_DISRUPT] for p in pods}

    assert values == dict.fromkeys(repair_pods.Role, expected)
