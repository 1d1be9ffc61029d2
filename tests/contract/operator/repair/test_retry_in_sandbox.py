"""A repair is retried by the operator as a process, on a node of the sandbox."""

import pytest

from dra_core.repair import device_repair, repair_policy
from dra_core.wire.pods import condition_of
from dra_sandbox.sandbox import Sandbox
from dra_testing.command_line import dra
from dra_testing.operator_harness import REPAIR_FLAGS
from testcluster import fixtures
from testcluster.api import Api
from testcluster.polling import wait_for

NAMESPACE = "/api/v1/namespaces/dragoman-repair"
LONG = 180.0


@pytest.mark.variation
def test_a_repair_whose_test_pod_is_deleted_goes_on_after_a_minute():
    with Sandbox.start(fixtures.unique_name("r"), nodes=["n"]) as sandbox:
        api = Api(sandbox.url).ok
        api("POST", "/api/v1/namespaces", {"metadata": {"name": "dragoman-repair"}})
        template = {"spec": {"containers": [{"name": "c", "image": "none"}]}}
        api(
            "POST",
            f"{NAMESPACE}/podtemplates",
            {"metadata": {"name": "check"}, "template": template},
        )
        sandbox.run_driver("n", "gpu", {"count": "1"})
        wait_for(
            "the card", lambda: api("GET", "/apis/resource.k8s.io/v1/resourceslices")["items"], LONG
        )
        spec = {"when": {"unhealthy": True}, "test": {"template": "check"}}
        api(
            "POST",
            repair_policy.PATH,
            {**repair_policy.KIND, "metadata": {"name": "p"}, "spec": spec},
        )
        card = {"driver": "gpu.example.com", "pool": "n", "device": "gpu-0"}
        api(
            "POST", device_repair.PATH, device_repair.new("repair-0", {"policy": "p", "card": card})
        )
        sandbox.run("operator", "dra_operator", *REPAIR_FLAGS)

        def record():
            return api("GET", f"{device_repair.PATH}/repair-0")

        wait_for("the test runs", lambda: record()["status"]["progress"]["podStartedAt"], LONG)
        api("DELETE", f"{NAMESPACE}/pods/repair-0-test-1")
        wait_for("it is Failed", lambda: record()["status"]["phase"] == "Failed", LONG)
        assert condition_of(record(), "Finished")["status"] == "False"
        assert "waits for retry" in dra("repair", "list", f"--kubeconfig={sandbox.kubeconfig}").out

        passes = {"metadata": {"annotations": {"sandbox.dragoman.internal/exit-code": "0"}}}
        api("PATCH", f"{NAMESPACE}/podtemplates/check", {"template": passes})
        wait_for(
            "it has finished", lambda: record()["status"]["completionTime"], LONG, interval=0.5
        )
        assert record()["status"]["phase"] == "Returned"
