"""The optional parts of the API for drivers, used through the test kit of the sandbox."""

import json
import re
import shutil
import sys
import urllib.request
from pathlib import Path

import pytest

from dra_sandbox import pytest_plugin
from dra_sandbox.sandbox import SandboxFailed
from dra_testing.driver.node_folders import run_to_end
from dra_testing.sample_drivers import full_driver

NODE, LOG = "node-1", "full_driver-driver-node-1"
SCRIPT = Path(full_driver.__file__)
METADATA = "/var/run/kubernetes.io/dra-device-attributes/{}/dev/full.example.com-metadata.json"
CLAIM = """
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {{name: {0}}}
spec:
  devices:
    requests: [{{name: dev, firstAvailable: [{{name: any, deviceClassName: any}}]}}]
    config: [{{opaque: {{driver: full.example.com, parameters: {1}}}}}]
---
apiVersion: v1
kind: Pod
metadata: {{name: {0}}}
spec:
  resourceClaims: [{{name: dev, resourceClaimName: {0}}}]
  containers: [{{name: main, image: none, resources: {{claims: [{{name: dev}}]}}}}]
"""


@pytest.fixture(scope="module")
def sandbox(request):
    with pytest_plugin.running(request) as sandbox:
        sandbox.run_driver(
            NODE, SCRIPT, arguments=["--http-address=127.0.0.1:0", "--log-level=debug"]
        )
        sandbox.apply("{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: any}}")
        sandbox.wait("devices are published", lambda: sandbox.objects("resourceslices"))
        yield sandbox


def folder(sandbox):
    return sandbox.node(NODE).plugins / "full.example.com"


def status(sandbox):
    devices = sandbox.get("ResourceClaim", "user")["status"].get("devices") or ()
    return [(device.get("data"), device.get("networkData")) for device in devices]


def has_status(sandbox, value):
    expected = [({"value": value}, {"interfaceName": "eth1", "ips": ["10.0.0.1/24"]})]
    sandbox.wait(f"the status has {value}", lambda: status(sandbox) == expected)


def metadata(container):
    text, found = container.read_text(METADATA.format("resourceclaims/user")), []
    while text.strip():
        item, end = json.JSONDecoder().raw_decode(text.lstrip())
        found.append(item)
        text = text.lstrip()[end:]
    return found


@pytest.mark.slow
def test_status_and_metadata_are_right_after_changes_and_restarts(sandbox):
    (folder(sandbox) / "value").write_text("one")
    claim, _ = sandbox.apply(CLAIM.format("user", {}))
    container = sandbox.container("user")
    has_status(sandbox, "one")
    beta, alpha = metadata(container)
    assert alpha == beta | {"apiVersion": "metadata.resource.k8s.io/v1alpha1"}
    attributes = {"value": {"string": "one"}, "firmware": {"version": "1.2.3"}}
    device = {"driver": "full.example.com", "pool": NODE, "name": "dev-0", "attributes": attributes}
    assert beta == {
        "apiVersion": "metadata.resource.k8s.io/v1beta1",
        "kind": "DeviceMetadata",
        "metadata": {key: claim["metadata"][key] for key in ("name", "namespace", "uid")}
        | {"generation": 1},
        "requests": [
            {"name": "dev/any", "devices": [device | {"networkData": status(sandbox)[0][1]}]}
        ],
    }

    (file,) = container.mounts.values()
    inode = file.stat().st_ino
    (folder(sandbox) / "value").write_text("two")
    has_status(sandbox, "two")
    assert metadata(container)[0]["metadata"]["generation"] == 2
    assert file.stat().st_ino == inode, "a running container sees the change"

    before = metadata(container)
    sandbox.stop_driver(NODE, kill=True)
    shutil.rmtree(folder(sandbox) / "dra-device-metadata")
    (left := folder(sandbox) / "dra-device-metadata" / "of-a-gone-claim").mkdir(parents=True)
    path = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims/user/status"
    patch = {"status": {"devices": None}}
    sandbox._api.request("PATCH", path, body=patch, content="application/merge-patch+json")
    sandbox.restart_driver(NODE)
    has_status(sandbox, "two")
    assert metadata(container) == before
    assert not left.exists()

    sandbox.stop_driver(NODE)
    assert re.search(r"watcher ended(?s:.*)ZeroDivisionError(?s:.*)closed", sandbox.log(LOG))
    (folder(sandbox) / "value").unlink()
    sandbox.reboot(NODE)
    assert not sandbox.container("user").mounts
    assert sandbox.get("pod", "user")["status"]["containerStatuses"][0]["restartCount"] == 1
    sandbox.wait("the status is empty", lambda: not status(sandbox))

    sandbox.delete("Pod", "user")
    assert "unprepared user: ['dev-0']" in sandbox.log(LOG)
    assert not list((folder(sandbox) / "dra-device-metadata").iterdir())


def test_mistakes_of_the_driver_and_of_users_are_named(sandbox):
    expected = {
        "variable": "edits.env['INDEX'] is 1, but must be of type str",
        "address": "is not an IP address with prefix length",
        "data": "not JSON serializable",
        "large": "10240",
        "attribute": "metadata['load'] is 0.5",
    }
    for name in expected:
        sandbox.apply(CLAIM.format(name, {"mistake": name}))
    sandbox.apply(CLAIM.format("typo", {"mistak": ""}))
    expected["typo"] = "field 'mistak' is not known"
    for name, text in expected.items():
        # The first attempt can fail for another reason: the driver may not be registered yet.
        sandbox.wait(
            f"pod {name} fails with {text}",
            lambda name=name, text=text: text in "\n".join(sandbox.events(name)),
        )
        with pytest.raises(SandboxFailed, match=re.escape(text)):
            sandbox.wait_for_pod(name, timeout=0)
        sandbox.delete("Pod", name)
    assert "counters['a'] is 4, but must be of type Counter; use Counter.of(4)" in sandbox.log(LOG)


def test_the_driver_has_its_own_metrics(sandbox):
    def ports():
        return re.findall(r'"port": (\d+)', sandbox.log(LOG).rpartition("driver stopped")[2])

    port = sandbox.wait("the driver answers probes", ports)[-1]
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics") as answer:
        text = answer.read().decode()
    assert "\nfull_prepared_total " in text
    assert "\ndra_driver_orphaned_claims " in text


@pytest.mark.slow
def test_the_program_has_its_own_name_and_version():
    program = sys.executable, str(SCRIPT)
    version = run_to_end(["--version"], program=program).stdout
    assert version.startswith("full-driver, version 1.2 (dragoman ")
    shown = run_to_end(["--help"], program=program).stdout
    assert shown.startswith("Usage: full-driver ")
    assert re.findall(r"^Profile (\w+)", shown, re.MULTILINE) == ["full"]
