"""A pod joins a named claim while the unprepare of the claim's last pod fails."""

import contextlib
import json
import tempfile

import pytest

from dra_sandbox.sandbox import Sandbox
from dra_testing.driver.node_folders import VENDOR, VENDOR_PROGRAM
from dra_testing.objects import builders, pods
from dra_testing.sample_drivers.vendor_driver import VendorDriver
from testcluster.api import Api
from testcluster.polling import wait_for

pytestmark = pytest.mark.slow

NODE = "node-1"


@pytest.fixture(autouse=True)
def short_paths(short_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(short_path))


def calls(folder):
    return (folder / "calls").read_text().split()[::2]


def user(name):
    return pods.sleeping_pod(name, {"r": {"resourceClaimName": "card"}}, {"a": ["r"]})


@contextlib.contextmanager
def joined_claim(folder, version):
    """The pod "old" is terminating, since the card is busy, and "new" has just been created."""
    with Sandbox.start("join", nodes=(NODE,), version=version, check_paths=True) as sandbox:
        options = {"folder": str(folder)}
        sandbox.run_driver(NODE, VendorDriver, options, environment=VENDOR_PROGRAM["environment"])
        sandbox.apply(builders.device_class(VENDOR, VENDOR))
        sandbox.apply(builders.claim("card", builders.request("r", VENDOR)), user("old"))
        sandbox.wait_for_pod("old")
        (folder / "busy").touch()
        Api(sandbox.url).ok("DELETE", "/api/v1/namespaces/default/pods/old")
        wait_for("unprepare fails", lambda: "unprepare" in calls(folder))
        sandbox.apply(user("new"))
        yield sandbox


def recoveries(sandbox):
    records = map(json.loads, sandbox.log(f"VendorDriver-driver-{NODE}").splitlines())
    completed = [record for record in records if record["event"] == "claim operation completed"]
    return sum(record["operation"] == "recover" for record in completed)


def pod_names(sandbox):
    return [pod["metadata"]["name"] for pod in sandbox.objects("Pod")]


def test_with_an_older_kubelet_the_pod_does_not_start_until_it_is_created_again(short_path):
    with joined_claim(short_path, "1.36") as sandbox:
        wait_for("the runtime refuses", lambda: "is-absent" in str(sandbox.events("new")))
        wait_for("the old pod is gone", lambda: pod_names(sandbox) == ["new"])
        sandbox.stop_driver(NODE)
        before = calls(short_path)
        (short_path / "busy").unlink()
        recovered = recoveries(sandbox)
        sandbox.restart_driver(NODE)

        wait_for("the driver has looked at the claim", lambda: recoveries(sandbox) > recovered)

        assert calls(short_path) == before
        assert len(list(sandbox.node(NODE).cdi.iterdir())) == 1
        sandbox.delete("Pod", "new")
        assert list(sandbox.node(NODE).cdi.iterdir()) == []
        sandbox.apply(user("new"))
        sandbox.wait_for_pod("new")


def test_a_newer_kubelet_holds_the_pod_back_until_the_claim_is_unprepared(short_path):
    with joined_claim(short_path, "1.37") as sandbox:
        refusal = "ResourceClaim card is being unprepared"
        wait_for("the pod is held back", lambda: refusal in str(sandbox.events("new")))
        assert pod_names(sandbox) == ["new", "old"]

        (short_path / "busy").unlink()

        sandbox.wait_for_pod("new")
        assert calls(short_path)[-2:] == ["unprepare", "prepare"]
