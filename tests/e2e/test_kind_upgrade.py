"""From the last release to this checkout and back, in kind, under pods that run and that wait."""

import json

import pytest

import dra_core
from dra_testing.e2e import kind_machine
from dra_testing.e2e.namespace import Namespace
from dra_testing.objects.builders import claim, request
from dra_testing.objects.pods import sleeping_pod
from dra_testing.programs.earlier_release import RELEASES, unpack_or_skip
from testcluster.installation import DAEMONSET, NAMESPACE, OPERATOR
from testcluster.polling import wait_for
from testcluster.repository import REPOSITORY

pytestmark = [pytest.mark.node, pytest.mark.timeout(2400)]

#: The last release that has another version than this checkout.
VERSION = [release for release in RELEASES if release != dra_core.__version__][-1]
FABRIC = "fabric.example.com"
#: Longer than an upgrade, and shorter than the operator's --attach-deadline.
SLOW_ATTACHING = 500


class Users:
    """Pods with a claim of their own name."""

    def __init__(self, cluster):
        self.namespace = Namespace(cluster, "users")
        self._containers = {}

    def create(self, name, class_name):
        body = sleeping_pod(name, {"it": {"resourceClaimName": name}}, {"a": ["it"]})
        body["spec"]["containers"][0]["image"] = "busybox:1.37"
        body["spec"]["containers"][0]["imagePullPolicy"] = "IfNotPresent"
        self.namespace.apply(claim(name, request("it", class_name)), body)

    def wait_running(self, name):
        (found,) = self.namespace.running(name, timeout=180.0)
        self._containers[name] = found["status"]["containerStatuses"][0]["containerID"]

    def start(self, name, class_name="gpu.example.com"):
        self.create(name, class_name)
        self.wait_running(name)

    def delete(self, name):
        """The kubelet ends a pod only once the driver has unprepared its claim."""
        self.namespace.delete("pod", name)
        del self._containers[name]

    def allocation(self, name):
        return self.namespace.get("resourceclaim", name)["status"]["allocation"]

    def wait_attaching(self, name):
        reason = "--for=jsonpath={.status.devices[0].conditions[0].reason}=Attaching"
        wanted = f"resourceclaim/{name}"
        self.namespace.cluster.kubectl("-n", "users", "wait", reason, wanted, "--timeout=120s")

    def check_undisturbed(self):
        for name, container in self._containers.items():
            found = self.namespace.get("pod", name)
            (status,) = found["status"]["containerStatuses"]
            assert "deletionTimestamp" not in found["metadata"]
            assert (status["containerID"], status["restartCount"]) == (container, 0)


def set_attaching(cluster, root, seconds):
    attacher = {FABRIC: {"name": "delay", "options": {"seconds": str(seconds)}}}
    values = ("--reset-then-reuse-values", f"--set-json=operator.attachers={json.dumps(attacher)}")
    cluster.helm("upgrade", "dragoman", str(root / "manifests" / "chart"), *values)
    rollout = ("rollout", "status", "daemonsets,deployments", "--timeout=300s")
    cluster.kubectl("-n", NAMESPACE, *rollout)


def check_version(cluster, version):
    def has_version():
        for workload in (f"daemonset/{DAEMONSET}", f"deployment/{OPERATOR}"):
            printed = cluster.kubectl("-n", NAMESPACE, "exec", workload, "--", "dra", "--version")
            assert version in printed
        return True

    wait_for(f"driver and operator have {version}", has_version, 60.0)


def drain_rules(cluster):
    """The UID and the taint of the rule of each device."""
    found = {}
    for rule in cluster.kubectl_json("get", "devicetaintrules")["items"]:
        device = rule["spec"]["deviceSelector"]["device"]
        assert device not in found
        found[device] = rule["metadata"]["uid"], rule["spec"]["taint"]
    return found


def test_pods_keep_their_devices_and_get_their_conditions(tmp_path):
    unpack_or_skip(VERSION, tmp_path)
    with kind_machine.running() as cluster:
        kind_machine.add_wheels(tmp_path)
        cluster.run("make", "-C", str(tmp_path), "kind-up")
        users = Users(cluster)
        users.start("old")
        users.start("stays")
        users.start("cpu", "cpu.example.com")
        users.start("attached", FABRIC)
        pool = f"gpu.example.com/{cluster.name}-worker"
        drained = ["gpu-5", "gpu-6", "gpu-7"]
        context = f"--context=kind-{cluster.name}"
        named = [f"{pool}/{device}" for device in drained]
        cluster.run("dra", "drain", *named, "--name=fans", "--yes", context)
        rules = drain_rules(cluster)
        assert sorted(rules) == drained

        for name, version, before, after in (
            ("up", dra_core.__version__, tmp_path, REPOSITORY),
            ("back", VERSION, REPOSITORY, tmp_path),
        ):
            # Fills the engine's cache, so that a slow build does not use up the pod's wait.
            cluster.run("docker", "build", str(after))
            set_attaching(cluster, before, SLOW_ATTACHING)
            waiting = f"waiting-{name}"
            users.create(waiting, FABRIC)
            users.wait_attaching(waiting)
            allocation = users.allocation(waiting)

            cluster.run("make", "-C", str(after), "kind-up")
            check_version(cluster, version)
            assert "nodeName" not in users.namespace.get("pod", waiting)["spec"]
            set_attaching(cluster, after, 1)
            users.wait_running(waiting)
            assert users.allocation(waiting) == allocation

            users.start(name)
            # One version unprepares what the other has prepared.
            users.delete("old" if name == "up" else "up")
            users.check_undisturbed()
            assert drain_rules(cluster) == rules
            if name == "up":
                cluster.run("dra", "undrain", f"{pool}/gpu-6", "--name=fans", context)
                del rules["gpu-6"]
                assert drain_rules(cluster) == rules
        cluster.run("dra", "undrain", "--name=fans", context)
        assert not drain_rules(cluster)
