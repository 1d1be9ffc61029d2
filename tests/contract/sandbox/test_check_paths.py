"""With ``check_paths`` the sandbox refuses what a node refuses; see ``test_refused_edits.py``."""

import os

import pytest

from dra_sandbox.sandbox import PathWarning, Sandbox
from dra_testing.sample_drivers import refused_edits
from dra_testing.sample_drivers.refused_edits import Edits, objects


@pytest.mark.dra_sandbox(check_paths=True)
def test_containers_run_or_are_refused_as_on_a_node(dra_sandbox, tmp_path):
    dra_sandbox.run_driver("node-1", Edits, {"folder": str(tmp_path)})
    refused_edits.check_verdicts(dra_sandbox, tmp_path)
    dra_sandbox.delete("Pod", "edits")

    def status(pod):
        return dra_sandbox.wait(
            "it has a status",
            lambda: (
                (found := dra_sandbox.get("Pod", pod)["status"]).get("containerStatuses") and found
            ),
        )

    dra_sandbox.apply(*objects("once", ["missing-hook"], restartPolicy="Never"))
    assert status("once")["containerStatuses"][0]["state"]["terminated"]["reason"] == "StartError"
    # As on a node, the phase follows once the claim is unprepared.
    dra_sandbox.wait("the pod has failed", lambda: status("once")["phase"] == "Failed")

    *others, pod = objects("init", ["missing-node", "node"])
    pod["spec"]["initContainers"] = [pod["spec"]["containers"].pop(0)]
    dra_sandbox.apply(*others, pod)
    assert status("init")["containerStatuses"][0]["state"]["waiting"]["reason"] == "PodInitializing"

    dra_sandbox.apply(*objects("again", ["missing-source"]))
    (container,) = status("again")["containerStatuses"]
    assert container["state"]["waiting"]["reason"] == "RunContainerError"
    assert container["lastState"]["terminated"]["reason"] == "StartError"
    (tmp_path / "missing").write_text("found")
    assert dra_sandbox.container("again").read_text("/in") == "found"


@pytest.mark.slow
def test_without_it_the_pod_runs_and_the_test_gets_a_warning(tmp_path):
    text = "a node would not start container missing-node of pod default/user: .*check_paths=True"
    with (  # noqa: PT031 - the warning comes when the sandbox stops
        pytest.warns(PathWarning, match=text) as warnings,
        Sandbox.start(f"paths{os.getpid()}", nodes=["node-1"]) as sandbox,
    ):
        sandbox.run_driver("node-1", Edits, {"folder": str(tmp_path)})
        sandbox.apply(*objects("user", ["missing-node", "node"]))
        assert list(sandbox.container("user").devices) == ["/dev/x"]
        sandbox.delete("Pod", "user")
    assert len(warnings) == 1
