"""A failed wipe, as the pod's owner, the scheduler and the administrator meet it."""

import shlex
import tempfile

import pytest

from dra_core.model.taints import UNPREPARE_FAILED_KEY
from dra_sandbox.sandbox import Sandbox
from dra_testing.driver.node_folders import VENDOR_PROGRAM
from dra_testing.objects import builders, pods
from dra_testing.programs.command_line import dra
from dra_testing.sample_drivers.wiping_driver import NAME, Boards
from testcluster.api import Api
from testcluster.polling import wait_for

pytestmark = pytest.mark.slow

NODE = "node-1"
FIRST = "/api/v1/namespaces/default/pods/first"


@pytest.fixture
def sandbox(short_path, monkeypatch):
    """The pod "first" has written to board-0, whose wipe will fail."""
    monkeypatch.setattr(tempfile, "tempdir", str(short_path))
    with Sandbox.start("wipe", nodes=(NODE,)) as made:
        made.run_driver(
            NODE,
            Boards,
            {"folder": str(short_path)},
            arguments=["--orphan-interval=0.2"],
            environment=VENDOR_PROGRAM["environment"],
        )
        made.apply(builders.device_class(NAME, NAME))
        made.apply(builders.template("board", builders.request("r", NAME)))
        assert start(made, "first") == "board-0"
        (short_path / "board-0/data").write_text("secret")
        (short_path / "broken").touch()
        yield made
        (short_path / "broken").unlink(missing_ok=True)


def start(sandbox, name):
    claims = {"r": {"resourceClaimTemplateName": "board"}}
    sandbox.apply(pods.sleeping_pod(name, claims, {"a": ["r"]}))
    return sandbox.container(name).env["BOARD"]


def tainted(sandbox):
    devices = [d for item in sandbox.objects("ResourceSlice") for d in item["spec"]["devices"]]
    return [device["name"] for device in devices if UNPREPARE_FAILED_KEY in str(device)]


def test_explain_shows_the_error_for_a_job_whose_pod_has_exited(sandbox, short_path):
    pod = pods.sleeping_pod("short", {"r": {"resourceClaimTemplateName": "board"}}, {"a": ["r"]})
    pod["spec"]["restartPolicy"] = "Never"
    job = builders.resource("Job", "short", {"template": {"spec": pod["spec"]}}, "batch/v1")
    sandbox.apply(job)  # the sandbox creates no pods for it
    owner = {"apiVersion": "batch/v1", "kind": "Job", "name": "short", "controller": True}
    owner["uid"] = sandbox.get("Job", "short")["metadata"]["uid"]
    pod["metadata"]["ownerReferences"] = [owner]
    pod["metadata"]["annotations"] = {"sandbox.dragoman.internal/exit-code": "0"}
    sandbox.apply(pod)

    def explanation(subject):
        return dra("explain", subject, f"--kubeconfig={sandbox.kubeconfig}").out

    wait_for("the Job's error", lambda: "the wipe failed" in explanation("job/short"), 30)
    exited = sandbox.get("Pod", "short")
    assert exited["status"]["phase"] == "Running"
    assert exited["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"] == 0
    assert "the wipe failed" in explanation("short")
    (short_path / "broken").unlink()
    wait_for("its end", lambda: "has ended (Succeeded)" in explanation("short"), 30)


def test_explain_shows_the_error_for_the_terminating_pod(sandbox):
    def explanation():
        return dra("explain", "pod", "first", f"--kubeconfig={sandbox.kubeconfig}").out

    assert "the wipe failed" not in explanation()
    Api(sandbox.url).ok("DELETE", FIRST)
    wait_for("the error", lambda: "board-0: the wipe failed" in explanation())


def test_the_board_goes_to_the_next_pod_only_after_its_wipe(sandbox, short_path):
    Api(sandbox.url).ok("DELETE", f"{FIRST}?gracePeriodSeconds=0")
    wait_for("the taint", lambda: tainted(sandbox) == ["board-0"])
    event = wait_for("advice", lambda: [e for e in sandbox.events(NODE) if "Orphaned" in e])[0]
    _, *command = shlex.split(event[event.index("dra state repair") :])

    advised = dra(*command)

    assert advised.status == 1
    assert "the wipe failed" in advised.err
    assert start(sandbox, "second") == "board-1"
    (short_path / "broken").unlink()
    assert start(sandbox, "third") == "board-0"
    assert list((short_path / "board-0").iterdir()) == []


def test_a_pod_that_waits_for_the_board_gets_another_once_it_is_recreated(sandbox, short_path):
    def explanation():
        return dra("explain", "pod", "next", f"--kubeconfig={sandbox.kubeconfig}").out

    (short_path / "board-0.hangs").touch()
    Api(sandbox.url).ok("DELETE", f"{FIRST}?gracePeriodSeconds=0")
    wait_for("the end of the claim", lambda: not sandbox.objects("ResourceClaim"))
    claims = {"r": {"resourceClaimTemplateName": "board"}}
    sandbox.apply(pods.sleeping_pod("next", claims, {"a": ["r"]}))
    wait_for("its allocation", lambda: "board-0" in explanation())
    (short_path / "board-0.hangs").unlink()
    wait_for("the advice", lambda: "recreate this pod" in explanation())
    wait_for("the cause", lambda: "board-0: the wipe failed" in explanation())

    sandbox.delete("Pod", "next")

    wait_for("its end", lambda: not sandbox.objects("pods"))
    assert start(sandbox, "next") == "board-1"
