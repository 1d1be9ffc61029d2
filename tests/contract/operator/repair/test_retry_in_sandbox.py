"""A repair is retried by the operator as a process, on a node of the sandbox."""

import re

import pytest

from dra_core.repair import device_repair, repair_policy
from dra_core.wire.pods import condition_of
from dra_sandbox.sandbox import Sandbox
from dra_testing.operator.operator_process import REPAIR_FLAGS
from dra_testing.programs.command_line import doctor, dra
from testcluster import fixtures
from testcluster.api import Api
from testcluster.polling import wait_for

NAMESPACE = "/api/v1/namespaces/dragoman-repair"
LONG = 180.0


@pytest.mark.slow
@pytest.mark.parametrize("is_cordoned", [False, True], ids=["by itself", "on a cordoned node"])
def test_a_repair_whose_test_pod_is_deleted_goes_on(is_cordoned):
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
        api("PATCH", "/api/v1/nodes/n", {"spec": {"unschedulable": is_cordoned}})
        api("DELETE", f"{NAMESPACE}/pods/repair-0-test-1")
        wait_for("it is Failed", lambda: record()["status"]["phase"] == "Failed", LONG)
        assert condition_of(record(), "Finished")["status"] == "False"
        assert "waits for retry" in dra("repair", "list", f"--kubeconfig={sandbox.kubeconfig}").out

        passes = {"metadata": {"annotations": {"sandbox.dragoman.internal/exit-code": "0"}}}
        api("PATCH", f"{NAMESPACE}/podtemplates/check", {"template": passes})
        if is_cordoned:
            findings = doctor(sandbox.kubeconfig).json()["findings"]
            (fix,) = (item["fix"] for item in findings if item["code"] == "repair-failed")
            command = re.search(r"cordoned, run: dra (.*)", fix)[1].split()
            started = dra(*command, f"--kubeconfig={sandbox.kubeconfig}")
            assert started.status == 0, started
            assert "Returned" in started.out
            return
        wait_for(
            "it has finished", lambda: record()["status"]["completionTime"], LONG, interval=0.5
        )
        assert record()["status"]["phase"] == "Returned"
