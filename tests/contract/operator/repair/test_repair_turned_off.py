"""What a start of the operator does with the drains of repairs, by the server's audit log."""

import pytest

from dra_core.control import maintenance
from dra_core.repair import repair_policy
from dra_testing.api.audit import Audit
from dra_testing.operator import operator_process
from dra_testing.operator.ending_pods import ending_pods_without_grace
from dra_testing.operator.operator_process import REPAIR_FLAGS, USER
from testcluster import fixtures
from testcluster.errors import ApiError
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

pytestmark = pytest.mark.control_plane

TAINT = {"key": "example.com/xid", "effect": "NoSchedule"}


def test_a_paused_drain_stays_paused_and_a_persons_drain_goes_on(pytestconfig, tmp_path):
    audit = Audit(tmp_path, (USER,))
    with fixtures.running(pytestconfig, flags={"kube-apiserver": audit.flags()}) as cluster:
        operator_process.install_repair(cluster)
        team = operator_process.EvictionHarness(cluster, tmp_path)
        team.claim("job", "gpu-0")
        team.pod("job", "job", app="job")
        team.pod_with("gpu-1", "other")
        team.budget(1, app="job")
        team.slice("s", {"name": "gpu-0", "taints": [TAINT]}, {"name": "gpu-1"})
        spec = {"when": {"taints": [{"key": TAINT["key"]}], "for": "0s"}}
        cluster.api(
            "POST",
            repair_policy.PATH,
            repair_policy.KIND | {"metadata": {"name": "p"}, "spec": spec},
        )

        def statuses():
            items = cluster.api("GET", maintenance.PATH)["items"]
            return str([item.get("status") for item in items])

        wait_for("the CRD", statuses, forgiving=(ApiError,))
        with team.operator(*REPAIR_FLAGS):
            wait_for("the budget blocks the drain", lambda: "budget b " in statuses(), 120)
            cluster.api(
                "PATCH", f"{repair_policy.PATH}/p", {"spec": {"dryRun": True}}, patch="merge"
            )
            wait_for("the drain is suspended", lambda: "is suspended" in statuses(), 60)
        team.budget(0, app="job")
        wait_for("the budget would allow it", team.allowed_disruptions)

        # As operator.repair.enabled=false does it: the role and the flag go.
        cluster.kubectl("delete", "-f", str(MANIFESTS / "components/operator-repair/rbac.yaml"))
        by_hand = {"metadata": {"name": "by-hand"}, "spec": {"devices": [{"device": "gpu-1"}]}}
        cluster.api("POST", maintenance.PATH, maintenance.KIND | by_hand)
        flags = "--mode=observe", "--no-leader-election"
        with ending_pods_without_grace(cluster), team.operator(*flags):
            wait_for("the person's drain ends", lambda: "1 device drained" in statuses(), 120)
        assert team.remaining() == {"job"}
        assert audit.asked(USER)["get resourceslices"] == 0
