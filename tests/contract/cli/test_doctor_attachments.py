"""``dra doctor`` follows a pod through the scheduler's attempts to bind it."""

from datetime import UTC, datetime

import pytest

from dra_core import times
from dra_testing.api.namespace import RESOURCES
from dra_testing.api.scheduling_harness import Harness
from dra_testing.programs import command_line
from testcluster.polling import wait_for

pytestmark = [pytest.mark.control_plane, pytest.mark.any_cluster, pytest.mark.slow]


def test_a_stuck_attachment_is_reported_during_and_between_attempts(control_plane):
    harness = Harness(control_plane.api)
    node = harness.node()
    conditions = {"bindingConditions": ["Attached"], "bindingFailureConditions": ["Failed"]}
    harness.slice(node, {"name": "far", **conditions})
    harness.claim("c", harness.request())
    harness.pod(
        "job", {"name": "c", "resourceClaimName": "c"}, tolerations=[{"operator": "Exists"}]
    )

    def status():
        return harness.read("resourceclaims", "c")["status"]

    def is_new_allocation():
        current = status()
        return current.get("allocation") and not current.get("devices")

    def set_condition(name, value):
        condition = {"type": name, "status": value, "reason": "Fabric", "message": "refused"}
        condition["lastTransitionTime"] = times.text(datetime.now(UTC))
        entry = {"driver": harness.driver, "pool": node, "device": "far", "conditions": [condition]}
        path = f"{RESOURCES}/namespaces/{harness.name}/resourceclaims/c/status"
        control_plane.api("PATCH", path, {"status": {"devices": [entry]}})

    def report():
        return command_line.doctor(control_plane.kubeconfig, f"Pod {harness.name}/").out

    wait_for("the scheduler waits", lambda: harness.events("BindingConditionsPending"))
    assert "nobody has set the condition Attached" in report()
    set_condition("Failed", "True")
    wait_for("a second allocation", is_new_allocation, 120)
    set_condition("Attached", "False")
    assert "Attached is False: refused" in report()

    control_plane.api("DELETE", f"{RESOURCES}/resourceslices/{node}-slice")
    set_condition("Failed", "True")
    wait_for("the claim is deallocated", lambda: not status().get("allocation"), 120)
    assert "its devices were allocated 2 times" in report()
    harness.delete_pod("job")
