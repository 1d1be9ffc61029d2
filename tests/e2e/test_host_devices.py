"""Devices of the host in pods on a real node, with the driver of the Helm chart."""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from dra_testing.e2e.namespace import Namespace
from dra_testing.host.loop_device import LOOP, formatted, mounted, plug
from dra_testing.objects.builders import claim, request
from dra_testing.objects.pods import sleeping_pod
from dra_testing.plugins.soak import FACTOR
from testcluster import helm
from testcluster.cluster import Cluster
from testcluster.driver_image import IMAGE, ensure_driver_image
from testcluster.fixtures import running
from testcluster.installation import NAMESPACE
from testcluster.polling import wait_for

pytestmark = pytest.mark.node

_numbers = itertools.count(1)
SETS = f"""
sets:
  # Many virtual machines have no /dev/kvm. The device cgroup guards this one in the same way.
  kvm: {{nodes: [/dev/loop-control], alias: /dev/kvm, shares: 2}}
  stick:
    nodes: [/dev/loop{LOOP}]
    alias: /dev/stick
    env: {{STICK: /dev/stick}}
    unplugged: {{evictAfter: 1s}}
"""
#: Mounts a FUSE file system (the kernel then sends FUSE_INIT, 26) and creates a TUN interface. Both
#: happen in a user namespace, so the container needs no privileges.
USE_FUSE_AND_TUN = """
import ctypes, fcntl, os, struct
libc = ctypes.CDLL(None, use_errno=True)
uid, gid = os.getuid(), os.getgid()
CLONE_NEWNS, CLONE_NEWUSER, CLONE_NEWNET = 0x20000, 0x10000000, 0x40000000
assert libc.unshare(CLONE_NEWNS | CLONE_NEWUSER | CLONE_NEWNET) == 0, ctypes.get_errno()
for name, text in {"uid_map": f"0 {uid} 1", "setgroups": "deny", "gid_map": f"0 {gid} 1"}.items():
    open(f"/proc/self/{name}", "w").write(text)
fuse, tun = os.open("/dev/fuse", os.O_RDWR), os.open("/dev/net/tun", os.O_RDWR)
options = f"fd={fuse},rootmode=40000,user_id=0,group_id=0".encode()
assert libc.mount(b"test", b"/tmp", b"fuse", 0, options) == 0, ctypes.get_errno()
fcntl.ioctl(tun, 0x400454CA, struct.pack("16sH22x", b"tun7", 1))
opcode = struct.unpack_from("I", os.read(fuse, 8192), 4)[0]
print(uid, opcode, "tun7" in open("/proc/self/net/dev").read())
"""


@pytest.fixture(scope="module")
def cluster(pytestconfig: pytest.Config) -> Iterator[Cluster]:
    """A cluster of its own: Helm refuses objects that other tests have applied."""
    with running(pytestconfig, node=True) as made:
        made.require_node().import_image(ensure_driver_image())
        plug(present=True)
        try:
            helm.install(made, "--wait")
            helm.run(made, "test", "dragoman")
            helm.install(made, "--wait", **yaml.safe_load(SETS))
            yield made
        finally:
            if Path(f"/dev/loop{LOOP}").exists():
                plug(present=False)


@pytest.fixture
def namespace(cluster: Cluster) -> Iterator[Namespace]:
    made = Namespace(cluster, f"host-{next(_numbers)}")
    yield made
    made.close()


def stick_taints(cluster: Cluster) -> list[str] | None:
    """Effects of the taints of the loop device; None if it is not published."""
    for item in cluster.kubectl_json("get", "resourceslices")["items"]:
        for device in item["spec"].get("devices", []):
            if device["name"] == "stick":
                return [taint["effect"] for taint in device.get("taints", [])]
    return None


def pool_generation(cluster: Cluster) -> int:
    items = cluster.kubectl_json("get", "resourceslices")["items"]
    return max(item["spec"]["pool"]["generation"] for item in items)


def old_pod(name: str, resource: str) -> dict[str, Any]:
    """A pod that knows nothing of DRA, as for a device plugin."""
    made = sleeping_pod(name, {}, {"a": []})
    del made["spec"]["resourceClaims"]
    made["spec"]["containers"][0]["resources"] = {"limits": {resource: 1}}
    return made


def test_any_user_can_use_the_devices_and_only_in_its_container(namespace: Namespace) -> None:
    devices = [request(name, f"host-{name}") for name in ("fuse", "tun", "kvm")]
    wanted = sleeping_pod("p", {"host": {"resourceClaimName": "c"}}, {"with": ["host"], "bare": []})
    user, bare = wanted["spec"]["containers"]
    user |= {"image": IMAGE, "securityContext": {"runAsUser": 1000, "runAsGroup": 1000}}
    assert "securityContext" not in bare, "root, who may create device nodes"
    namespace.apply(claim("c", *devices), wanted)
    namespace.running("p", timeout=60.0)
    command = ("exec", "p", "-c", "with", "--", "python3", "-c", USE_FUSE_AND_TUN)
    assert namespace.cluster.kubectl("-n", namespace.name, *command).split() == [
        "1000",
        "26",
        "True",
    ]
    assert namespace.sh("p", "with", "exec 3<>/dev/kvm && echo opened").strip() == "opened"

    for path in ("/dev/fuse", "/dev/net/tun", "/dev/kvm"):
        assert "No such file" in namespace.sh("p", "bare", f"cat {path}")
    # Not tun: runc lets every container use it.
    for name, numbers in {"fuse": "10 229", "kvm": "10 237"}.items():
        tried = namespace.sh("p", "bare", f"mknod /{name} c {numbers} && exec 3<>/{name}")
        assert "Operation not permitted" in tried, name


def test_old_pods_share_a_device_up_to_its_shares(namespace: Namespace) -> None:
    namespace.apply(old_pod("fuse", "devic.es/fuse"), old_pod("first", "devic.es/kvm"))
    namespace.running("fuse", "first", timeout=60.0)
    # If both come at once, a busy scheduler can refuse the last share, and be slow to retry.
    namespace.apply(old_pod("second", "devic.es/kvm"))
    namespace.running("second", timeout=60.0)
    for name, device in {"fuse": "fuse", "first": "kvm", "second": "kvm"}.items():
        assert "crw-rw-rw-" in namespace.sh(name, "a", f"ls -l /dev/{device}")
    namespace.apply(old_pod("third", "devic.es/kvm"))

    def waits() -> bool:
        conditions = namespace.get("pod", "third")["status"].get("conditions", [])
        return any(c.get("reason") == "Unschedulable" for c in conditions)

    wait_for("the third pod waits", waits, timeout=60.0)
    namespace.delete("pod", "first")
    namespace.running("third", timeout=90.0)


def test_an_unplugged_device_evicts_its_pod_and_comes_back_clean(
    cluster: Cluster, namespace: Namespace
) -> None:
    def user(name: str) -> dict[str, Any]:
        return sleeping_pod(name, {"stick": {"resourceClaimName": name}}, {"a": ["stick"]})

    namespace.apply(claim("before", request("stick", "host-stick")), user("before"))
    namespace.running("before", timeout=60.0)
    assert namespace.sh("before", "a", 'ls "$STICK"').strip() == "/dev/stick"

    generation = pool_generation(cluster)
    plug(present=False)
    wait_for("the device is tainted", lambda: stick_taints(cluster), timeout=20.0)
    assert pool_generation(cluster) > generation
    namespace.apply(claim("after", request("stick", "host-stick")), user("after"))
    wait_for(
        "the pod is evicted",
        lambda: "before" not in [p["metadata"]["name"] for p in namespace.get("pods")["items"]],
        timeout=90.0,
    )
    assert not namespace.get("pod", "after")["spec"].get("nodeName")

    plug(present=True)
    wait_for("the device is back", lambda: stick_taints(cluster) == [], timeout=20.0)
    namespace.running("after", timeout=90.0)
    assert namespace.allocated("after") == ["stick"]


def test_no_container_starts_while_its_device_is_unplugged(
    cluster: Cluster, namespace: Namespace
) -> None:
    wanted = sleeping_pod(
        "late", {"stick": {"resourceClaimName": "late"}}, {"a": ["stick"], "first": []}
    )
    first = wanted["spec"]["containers"].pop()
    first["command"] = ["sh", "-c", "until [ -e /go ]; do sleep 0.2; done; sleep 1"]
    wanted["spec"]["initContainers"] = [first]
    patient = request(
        "stick", "host-stick", tolerations=[{"operator": "Exists", "effect": "NoExecute"}]
    )
    namespace.apply(claim("late", patient), wanted)

    def state(key: str) -> dict[str, Any]:
        return namespace.get("pod", "late")["status"][key][0]["state"]

    wait_for("the claim is prepared", lambda: state("initContainerStatuses")["running"], 60.0)
    plug(present=False)
    try:
        evicting = ["NoExecute", "NoSchedule"]
        wait_for("the device is tainted", lambda: stick_taints(cluster) == evicting, 30.0)
        namespace.sh("late", "first", "touch /go")
        error = "/dev/a-device-of-the-claim-is-absent"
        wait_for("the runtime refuses", lambda: error in str(state("containerStatuses")), 60.0)
    finally:
        plug(present=True)
    namespace.running("late", timeout=90.0)
    assert namespace.sh("late", "a", "true </dev/stick && echo opened").strip() == "opened"


def rescan() -> None:
    """A mount causes no uevent, so the driver would notice it only within a minute."""
    Path(f"/sys/block/loop{LOOP}/uevent").write_text("change")


def test_a_disk_that_the_node_has_mounted_is_withheld(cluster: Cluster, tmp_path: Path) -> None:
    wait_for("the disk is offered", lambda: stick_taints(cluster) == [], 30.0)
    with formatted(tmp_path / "image") as disk:
        with mounted(disk, tmp_path):
            rescan()
            wait_for("the disk is withheld", lambda: stick_taints(cluster) is None, 90.0)
            reason = f"withheld, because {disk} leads to a file system that is mounted"
            wait_for("an Event says why", lambda: reason in cluster.kubectl("get", "events"), 90.0)
        rescan()
        wait_for("the disk is back", lambda: stick_taints(cluster) == [], 90.0)


def test_a_pod_that_mounts_its_own_disk_is_not_disturbed(
    cluster: Cluster, namespace: Namespace, tmp_path: Path
) -> None:
    wanted = sleeping_pod("user", {"stick": {"resourceClaimName": "stick"}}, {"a": ["stick"]})
    wanted["spec"]["containers"][0]["securityContext"] = {"capabilities": {"add": ["SYS_ADMIN"]}}
    with formatted(tmp_path / "image"):
        namespace.apply(claim("stick", request("stick", "host-stick")), wanted)
        namespace.running("user", timeout=60.0)
        assert namespace.sh("user", "a", "mkdir /data && mount -t ext4 /dev/stick /data") == ""
        assert Path(f"/sys/fs/ext4/loop{LOOP}").exists()

        # The new set shows when the driver has scanned the machine again.
        sets = yaml.safe_load(SETS)["sets"] | {"zero": {"nodes": ["/dev/zero"]}}
        helm.install(cluster, "--wait", sets=sets)
        slices = ("get", "resourceslices", "-o", "jsonpath={..devices[*].name}")
        wait_for("the driver has scanned", lambda: "zero" in cluster.kubectl(*slices), 150.0)

        assert stick_taints(cluster) == []
        assert "ClaimRecoveryFailed" not in cluster.kubectl("get", "events")
        assert namespace.sh("user", "a", "touch /data/file") == ""
        namespace.delete("pod", "user")
        helm.install(cluster, "--wait", **yaml.safe_load(SETS))
        wait_for("the disk is offered", lambda: stick_taints(cluster) == [], 90.0)


def test_a_pod_on_a_full_node_outlasts_an_upgrade_to_a_bad_image_and_the_rollback(
    cluster: Cluster, namespace: Namespace
) -> None:
    def millicores(text: str) -> int:
        return int(text.removesuffix("m")) if text.endswith("m") else 1000 * int(text)

    (node,) = cluster.kubectl_json("get", "nodes")["items"]
    requests = cluster.kubectl("get", "pods", "-n", NAMESPACE, "-o", "jsonpath={..spec..cpu}")
    free = millicores(node["status"]["allocatable"]["cpu"]) - sum(map(millicores, requests.split()))
    wanted = sleeping_pod("user", {"stick": {"resourceClaimName": "stick"}}, {"a": ["stick"]})
    wanted["spec"]["containers"][0]["resources"]["requests"] = {"cpu": f"{free - 10}m"}
    namespace.apply(claim("stick", request("stick", "host-stick")), wanted)
    (before,) = namespace.running("user", timeout=60.0)

    def check_pod() -> None:
        now = namespace.get("pod", "user")
        assert "deletionTimestamp" not in now["metadata"]
        assert len({p["status"]["containerStatuses"][0]["containerID"] for p in (before, now)}) == 1
        assert namespace.sh("user", "a", "true </dev/stick && echo opened").strip() == "opened"

    def has_no_slices() -> bool:
        return stick_taints(cluster) is None

    helm.install(cluster, "--set=image.tag=missing,image.pullPolicy=Never", **yaml.safe_load(SETS))
    wait_for("the kubelet has deleted the slices", has_no_slices, 90.0)
    check_pod()
    helm.run(cluster, "rollback", "dragoman", "--wait")
    wait_for("the device is back, without a taint", lambda: stick_taints(cluster) == [])
    check_pod()


@pytest.mark.soak
def test_pods_keep_their_devices_when_the_node_reboots(
    cluster: Cluster, namespace: Namespace
) -> None:
    stick = sleeping_pod("stick", {"stick": {"resourceClaimName": "stick"}}, {"a": ["stick"]})
    namespace.apply(claim("stick", request("stick", "host-stick")), stick)
    namespace.apply(old_pod("fuse", "devic.es/fuse"))
    paths = {"stick": "/dev/stick", "fuse": "/dev/fuse"}
    uids = {p["metadata"]["name"]: p["metadata"]["uid"] for p in namespace.running(*paths)}

    def container(name: str) -> str:
        (status,) = namespace.get("pod", name)["status"]["containerStatuses"]
        return str(status["containerID"]) if "running" in status["state"] else ""

    for _ in range(1 + FACTOR):
        stopped = {container(name) for name in paths}
        cluster.require_node().reboot()

        def run_again(old: frozenset[str] = frozenset(stopped)) -> bool:
            return not {container(name) for name in paths} & {"", *old}

        wait_for("the pods run again", run_again, 120.0)
        for name, path in paths.items():
            assert "rw-rw-rw-" in namespace.sh(name, "a", f"ls -l {path}")
            assert namespace.get("pod", name)["metadata"]["uid"] == uids[name]


def test_an_uninstall_leaves_only_the_crds_in_the_api(cluster: Cluster) -> None:
    assert cluster.kubectl_json("-n", NAMESPACE, "get", "lease/dragoman-operator")["spec"]
    helm.run(cluster, "uninstall", "dragoman")
    kinds = cluster.kubectl("api-resources", "--verbs=list", "-o", "name").split()
    kept = ("events", "namespaces", "customresourcedefinitions", "apiservices")
    kinds = [kind for kind in kinds if not kind.startswith(kept)]

    def is_clean() -> bool:
        found = cluster.kubectl("get", ",".join(kinds), "--all-namespaces", "-o", "name").split()
        assert not [name for name in found if re.search("dragoman|^device|^resource", name)]
        return True

    wait_for("all is gone", is_clean, 120.0)
