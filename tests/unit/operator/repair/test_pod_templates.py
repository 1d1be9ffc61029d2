"""All repairs of a policy share its pod template."""

import copy
from types import SimpleNamespace

from dra_core.model.devices import DeviceId
from dra_core.repair import repair_pods
from dra_core.repair.repair_progress import Phase, Repair


def test_the_pod_for_one_card_leaves_nothing_in_the_template():
    container = {"name": "reset", "env": [{"name": "A"}], "resources": {"claims": []}}
    template = {
        "metadata": {"labels": {"team": "a"}, "annotations": {"note": "b"}},
        "spec": {"containers": [container], "tolerations": [], "affinity": {}},
    }
    before = copy.deepcopy(template)
    job = SimpleNamespace(timeout=60, device_class="gpu")
    device = DeviceId("gpu.example.com", "n1", "gpu-0")
    fault = SimpleNamespace(text="Xid 79")
    repair = Repair(
        device=device, name="r", node="n1", phase=Phase.TESTING, since=None, fault=fault
    )

    pod = repair_pods.pod(template, job, "policy", repair, {})

    assert {"name": "REPAIR_NODE", "value": "n1"} in pod["spec"]["containers"][0]["env"]
    assert template == before
