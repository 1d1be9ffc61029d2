"""Pods in a sandbox that cannot start, or that a finalizer keeps."""

import pytest

from dra_sandbox import pytest_plugin
from dra_sandbox.sandbox import SandboxFailed
from dra_testing.objects import builders, pods
from dra_testing.objects.builders import resource_slice

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def sandbox(request):
    with pytest_plugin.running(request) as sandbox:
        sandbox.run_driver("node-1", "gpu")
        sandbox.apply(builders.device_class("gpu.example.com", "gpu.example.com"))
        yield sandbox


def pod_with_finalizer(name):
    pod = pods.sleeping_pod(name, {"gpu": {"resourceClaimName": name}}, {"app": ["gpu"]})
    pod["metadata"]["finalizers"] = ["example.com/keep"]
    return pod


def delete(sandbox, name):
    """Returns the pod's status once the kubelet has confirmed the deletion."""
    with pytest.raises(SandboxFailed):
        sandbox.delete("Pod", name, timeout=0)

    def is_confirmed():
        return sandbox.get("Pod", name)["metadata"]["deletionGracePeriodSeconds"] == 0

    sandbox.wait("the kubelet has deleted the pod", is_confirmed)
    return sandbox.get("Pod", name)["status"]


def test_a_deleted_pod_fails_and_frees_its_device(sandbox):
    pod = pod_with_finalizer("running")
    pod["spec"]["initContainers"] = [
        {"name": "setup", "image": "none"},
        {"name": "sidecar", "image": "none", "restartPolicy": "Always"},
    ]
    sandbox.apply(builders.claim("running", builders.request("gpu")), pod)
    sandbox.wait_for_pod("running")

    status = delete(sandbox, "running")
    assert status["phase"] == "Failed"
    containers = status["initContainerStatuses"] + status["containerStatuses"]
    assert [item["state"]["terminated"]["exitCode"] for item in containers] == [0, 137, 137]
    assert [list(item["state"]) for item in containers] == [["terminated"]] * 3
    sandbox.wait(
        "the GPU is free", lambda: "allocation" not in sandbox.claim_of("running")["status"]
    )


def test_a_deleted_pod_that_never_started_fails(sandbox):
    pod = pod_with_finalizer("without-claim")
    pod["spec"]["nodeName"] = "node-1"
    sandbox.apply(pod)
    assert delete(sandbox, "without-claim")["phase"] == "Failed"


def test_a_deleted_pod_that_had_succeeded_keeps_its_phase(sandbox):
    pod = pod_with_finalizer("done")
    pod["metadata"]["annotations"] = {"sandbox.dragoman.internal/exit-code": "0"}
    sandbox.apply(builders.claim("done", builders.request("gpu")), pod)
    sandbox.wait("it ends", lambda: sandbox.get("Pod", "done")["status"]["phase"] == "Succeeded")
    assert delete(sandbox, "done")["phase"] == "Succeeded"


def test_the_error_for_a_pending_pod_says_what_is_missing(sandbox):
    request = builders.request("gpu", selectors=[{"cel": {"expression": "false"}}])
    sandbox.apply(builders.claim("picky", request), pod_with_finalizer("picky"))
    sandbox.wait("the scheduler has tried", lambda: "select" in "".join(sandbox.events("picky")))
    with pytest.raises(SandboxFailed) as error:
        sandbox.wait_for_pod("picky", timeout=0.1)
    assert str(error.value).startswith("pod default/picky was not ready after 0.1 s\n")
    # `dra explain` recognizes the message by "device(s) of class".
    assert "1 device(s) of class gpu.example.com, but none matches its selector" in str(error.value)


def test_a_pod_whose_driver_has_never_registered_can_be_deleted(sandbox):
    driver = "absent.example.com"
    sandbox.apply(
        resource_slice("node-1", {"name": "card"}, driver=driver),
        builders.device_class(driver, driver),
        builders.claim("waiting", builders.request("r", driver)),
        pods.sleeping_pod("waiting", {"r": {"resourceClaimName": "waiting"}}, {"app": ["r"]}),
    )
    sandbox.wait("the kubelet tries", lambda: "is not registered" in str(sandbox.events("waiting")))

    sandbox.delete("Pod", "waiting")

    assert "waiting" not in [pod["metadata"]["name"] for pod in sandbox.objects("Pod")]
