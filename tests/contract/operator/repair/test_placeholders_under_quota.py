"""The pods that only sleep, under the admission of a real API server."""

from datetime import UTC, datetime

import pytest

from dra_core.model.devices import DeviceId
from dra_core.repair import guard_pods, pauses
from dra_core.repair.repair_progress import Cause, Repair
from dra_core.repair.repair_states import Phase
from dra_operator.repair import actions
from dra_operator.repair.client import RepairClient
from dra_service.kube.client import ApiClient
from dra_testing.api.namespace import ApiNamespace
from testcluster.polling import wait_for

pytestmark = pytest.mark.control_plane

TEMPLATE = {"spec": {"containers": [{"name": "c", "image": "none"}]}}
REPAIR = Repair(
    device=DeviceId("d", "n", "gpu-0"),
    node="n",
    name="repair-1",
    fault=Cause(),
    phase=Phase.REPAIRING,
    since=datetime.now(UTC),
)


def test_a_full_quota_admits_the_guard_and_the_pods_of_a_pause(control_plane):
    name = ApiNamespace(control_plane.api, "quota-").name
    quotas = f"/api/v1/namespaces/{name}/resourcequotas"
    hard = dict.fromkeys(["requests.cpu", "requests.memory", "limits.cpu", "limits.memory"], "0")
    control_plane.api("POST", quotas, {"metadata": {"name": "q"}, "spec": {"hard": hard}})
    wait_for("the quota", lambda: control_plane.api("GET", f"{quotas}/q")["status"].get("used"))
    client = RepairClient(ApiClient.connect(control_plane.kubeconfig), str, name)
    guard = guard_pods.guard(TEMPLATE, "p", REPAIR, "", None)
    del guard["spec"]["priorityClassName"]
    gate = pauses.gate(TEMPLATE, "p", REPAIR, 60, "")
    holder = pauses.holder(TEMPLATE, "p", REPAIR, 60, ["a/b"])
    for pod in (guard, gate, holder):
        created = actions.perform(client, actions.CreatePod(pod))
        assert created["spec"]["containers"][0]["resources"]["limits"]["cpu"] == "0"
