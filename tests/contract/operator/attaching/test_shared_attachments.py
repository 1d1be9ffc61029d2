"""The profile and the attacher ``fabric`` together, with several claims of one device."""

import sys

import pytest

from dra_testing.objects import builders
from dra_testing.operator.attaching_processes import DRIVER, FabricProcess
from dra_testing.operator.operator_process import GROUP, pod_spec
from testcluster.api import Api
from testcluster.polling import wait_for

CLAIMS, PODS = f"{GROUP}/namespaces/shared/resourceclaims", "/api/v1/namespaces/shared/pods"


@pytest.fixture
def fabric(dra_sandbox, tmp_path):
    with FabricProcess(tmp_path / "fabric.log", "--latency=0.1", "--devices=1") as made:
        dra_sandbox.run_driver("node-1", "fabric", {"url": made.url, "confirm": "yes"})
        publisher = [sys.executable, "-m", "dra_driver", "--no-node", "--lease-namespace=default"]
        publisher += ["--profile=fabric", f"--option=url={made.url}", "--option=confirm=yes"]
        dra_sandbox.run_program("publisher", publisher)
        operator = [sys.executable, "-m", "dra_operator", "--mode=observe", "--no-leader-election"]
        operator += [f"--attacher={DRIVER}=fabric", f"--attacher-option={DRIVER}:url={made.url}"]
        dra_sandbox.run_program("operator", operator)
        yield made


def run_pod(api, name, **request):
    api.ok("POST", CLAIMS, builders.claim(name, builders.request("r", DRIVER, **request)))
    spec = pod_spec(name) | {"nodeSelector": {"kubernetes.io/hostname": "node-1"}}
    api.ok("POST", PODS, {"metadata": {"name": name}, "spec": spec})
    path = f"{PODS}/{name}"
    wait_for(f"{name} runs", lambda: api.ok("GET", path)["status"]["phase"] == "Running", 60)


def end_pod(api, name):
    api.ok("DELETE", f"{PODS}/{name}")
    api.ok("DELETE", f"{CLAIMS}/{name}")
    wait_for(f"{name} is gone", lambda: api.call("GET", f"{CLAIMS}/{name}").code == 404, 60)


@pytest.mark.slow
def test_the_node_confirms_the_device_for_each_claim(dra_sandbox, fabric):
    api = Api(dra_sandbox.url)
    labels = {"resource.kubernetes.io/admin-access": "true"}
    api.ok("POST", "/api/v1/namespaces", {"metadata": {"name": "shared", "labels": labels}})
    api.ok("POST", f"{GROUP}/deviceclasses", builders.device_class(DRIVER, DRIVER))
    run_pod(api, "first")
    run_pod(api, "monitor", adminAccess=True)
    end_pod(api, "first")
    run_pod(api, "second")
    assert fabric.attached() == {"fab-0": "first"}
    end_pod(api, "monitor")
    end_pod(api, "second")
    wait_for("the device is detached", lambda: not fabric.attachments(), 60)
