"""The operator from its image and manifests, on a real node.

The cluster runs without the device taint eviction controller.
"""

from __future__ import annotations

import json
import re
import sys
import time
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import yaml

from dra_testing.e2e.namespace import Namespace
from dra_testing.objects.builders import request, taint, taint_rule, template
from dra_testing.objects.pods import sleeping_pod
from testcluster import fixtures, installation
from testcluster.cluster import Cluster
from testcluster.driver_image import IMAGE, ensure_driver_image
from testcluster.installation import OPERATOR
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

pytestmark = pytest.mark.node

REPLICAS = 2
CAPABILITIES = ("CapInh", "CapPrm", "CapEff", "CapBnd", "CapAmb")
#: Kind, namespace and name.
ObjectKey = tuple[str, str, str]


class Installation:
    """Driver and operator."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.node = cluster.require_node()
        self.before: set[ObjectKey] = set()

    def install(self) -> None:
        """The driver, then the operator in mode evict."""
        self.node.import_image(ensure_driver_image())
        installation.apply(self.cluster)
        installation.wait_ready(self.cluster)
        self.before = self.objects()
        self.install_operator("evict")

    def install_operator(self, mode: str | None = None) -> None:
        """``kubectl apply -k``, with another mode if one is given."""
        folder = installation.operator_overlay(self.cluster, mode)
        self.cluster.kubectl("apply", "-k", str(folder))
        self.cluster.kubectl(
            *("-n", OPERATOR, "rollout", "status", f"deployment/{OPERATOR}", "--timeout=90s")
        )

    def uninstall_operator(self) -> None:
        """``kubectl delete -k``; returns when all objects are deleted."""
        folder = installation.operator_overlay(self.cluster)
        self.cluster.kubectl("delete", "--wait=true", "-k", str(folder))

    def objects(self) -> set[ObjectKey]:
        """All objects except Events."""
        listed = self.cluster.kubectl("api-resources", "--verbs=list", "-o", "name").split()
        kinds = [k for k in listed if not k.startswith(("events", "componentstatuses"))]
        found = self.cluster.kubectl_json("get", ",".join(kinds), "--all-namespaces")["items"]
        return {
            (i["kind"], i["metadata"].get("namespace", ""), i["metadata"]["name"]) for i in found
        }

    def replicas(self) -> dict[str, dict[str, Any]]:
        """The operator's pods by name, once all are ready and none is terminating."""

        def probe() -> dict[str, dict[str, Any]]:
            items = self.cluster.kubectl_json("-n", OPERATOR, "get", "pods")["items"]
            assert len(items) == REPLICAS, [i["metadata"]["name"] for i in items]
            conditions = [c for i in items for c in i["status"]["conditions"]]
            ready = [c["status"] for c in conditions if c["type"] == "Ready"]
            assert ready == ["True"] * REPLICAS, conditions
            return {i["metadata"]["name"]: i for i in items}

        return wait_for(f"{REPLICAS} replicas are ready", probe, timeout=60.0)

    def lease(self) -> dict[str, Any]:
        """The ``spec`` of the Lease."""
        found = self.cluster.kubectl_json("-n", OPERATOR, "get", "lease", OPERATOR)
        spec: dict[str, Any] = found["spec"]
        return spec

    def leader(self, *, other_than: str = "") -> str:
        """Name of the leading pod, once there is one."""

        def probe() -> str:
            holder = str(self.lease()["holderIdentity"])
            assert holder not in ("", other_than)
            return holder

        return wait_for("a replica leads", probe, timeout=30.0)

    def records(self, name: str) -> list[dict[str, Any]]:
        """Log records of a replica."""
        lines = self.cluster.kubectl("-n", OPERATOR, "logs", name).splitlines()
        return [json.loads(line) for line in lines]

    def readiness(self, replica: dict[str, Any]) -> dict[str, Any]:
        """The conditions of ``/readyz`` by name."""
        url = f"http://{replica['status']['podIP']}:8080/readyz"
        with urllib.request.urlopen(url, timeout=5) as answer:
            return {c["name"]: c for c in json.load(answer)["conditions"]}

    def process(self, replica: dict[str, Any]) -> Path:
        """Its directory in /proc."""
        (status,) = replica["status"]["containerStatuses"]
        found = self.node.crictl("inspect", status["containerID"].removeprefix("containerd://"))
        return Path("/proc") / str(json.loads(found)["info"]["pid"])


@pytest.fixture(scope="module")
def installed(pytestconfig: pytest.Config) -> Iterator[Installation]:
    wanted: dict[str, Any] = {"node": True, "controllers": "*,-device-taint-eviction-controller"}
    with fixtures.running(pytestconfig, **wanted) as cluster:
        made = Installation(cluster)
        made.install()
        yield made


@dataclass(frozen=True)
class GpuPod:
    """A running pod, its claim and device."""

    name: str
    uid: str
    claim: str
    claim_uid: str
    device: dict[str, str]


class Workload:
    """A Deployment of one pod whose claim comes from a template."""

    def __init__(self, installed: Installation, namespace: Namespace) -> None:
        self.installed = installed
        self.namespace = namespace
        body = sleeping_pod("user", {"gpu": {"resourceClaimTemplateName": "one"}}, {"a": ["gpu"]})
        labels = {"app": "user"}
        deployment = {
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": {"name": "user"},
            "spec": {
                "replicas": 1,
                "selector": {"matchLabels": labels},
                "template": {"metadata": {"labels": labels}, "spec": body["spec"]},
            },
        }
        namespace.apply(template("one", request("gpu")), deployment)

    def pod(self, *, after: GpuPod | None = None) -> GpuPod:
        """The pod, once it is running; not the pod ``after``."""

        def probe() -> GpuPod:
            found = {i["metadata"]["uid"]: i for i in self.namespace.get("pods")["items"]}
            if after:
                found.pop(after.uid, None)
            assert len(found) == 1, list(found)
            ((uid, one),) = found.items()
            assert "deletionTimestamp" not in one["metadata"]
            statuses = one["status"].get("containerStatuses", [{"state": {}}])
            assert "running" in statuses[0]["state"], one["status"]
            (entry,) = one["status"]["resourceClaimStatuses"]
            claim = self.namespace.get("resourceclaim", entry["resourceClaimName"])
            (device,) = claim["status"]["allocation"]["devices"]["results"]
            metadata = claim["metadata"]
            name = one["metadata"]["name"]
            return GpuPod(name, uid, metadata["name"], metadata["uid"], device)

        return wait_for("the pod of the Deployment runs", probe, timeout=60.0)

    def devices(self, gpu_pod: GpuPod) -> dict[str, str]:
        """The environment variables that name the devices of its container."""
        return self.namespace.environment(gpu_pod.name, "a")

    def taint(self, gpu_pod: GpuPod) -> None:
        """A rule with a NoExecute taint on its device."""
        selector = {key: gpu_pod.device[key] for key in ("driver", "pool", "device")}
        name = f"bad-{gpu_pod.device['device']}"
        bad = taint("example.com/bad", value="yes")
        self.namespace.apply(taint_rule(name, selector, bad))

    def is_prepared(self, gpu_pod: GpuPod) -> bool:
        """Whether the driver has a CDI file for the claim."""
        files = [path.name for path in Path(self.installed.node.cdi_dir).iterdir()]
        return any(gpu_pod.claim_uid in name for name in files)

    def is_gone(self, gpu_pod: GpuPod) -> bool:
        """Whether the pod, its claim and its CDI file are gone."""
        for kind, uid in (("pods", gpu_pod.uid), ("resourceclaims", gpu_pod.claim_uid)):
            items = self.namespace.get(kind)["items"]
            assert uid not in [i["metadata"]["uid"] for i in items], f"{kind} {uid} exists"
        return not self.is_prepared(gpu_pod)

    def events(self, gpu_pod: GpuPod) -> list[tuple[str, str, str]]:
        """Reason, component and instance of Events about the eviction."""
        return [
            (e["reason"], e["reportingComponent"], e["reportingInstance"])
            for e in self.namespace.get("events")["items"]
            if e["involvedObject"].get("uid") == gpu_pod.uid and "Evict" in e["reason"]
        ]

    def wait_completed(self, gpu_pod: GpuPod) -> None:
        """Wait for the condition of the rule on its device, as the manual shows."""
        rule = f"devicetaintrule/bad-{gpu_pod.device['device']}"
        condition = "--for=condition=EvictionInProgress=false"
        self.namespace.cluster.kubectl("wait", condition, rule, "--timeout=60s")

    def taint_and_wait(self, gpu_pod: GpuPod) -> GpuPod:
        """Taint the device; returns the new pod, which has another device."""
        self.taint(gpu_pod)
        new = self.pod(after=gpu_pod)
        wait_for("the old pod and its claim are gone", lambda: self.is_gone(gpu_pod), timeout=60.0)
        assert new.device["device"] != gpu_pod.device["device"]
        assert new.claim_uid != gpu_pod.claim_uid
        assert self.is_prepared(new)
        assert list(self.devices(new).values()) == [new.device["device"]]
        return new

    def close(self) -> None:
        self.namespace.delete("deployment", "user")
        self.namespace.cluster.kubectl("delete", "devicetaintrules", "--all")
        self.namespace.close()


@pytest.fixture
def workload(installed: Installation, request: pytest.FixtureRequest) -> Iterator[Workload]:
    name = f"moves-{abs(hash(request.node.name)) % 10**6}"
    made = Workload(installed, Namespace(installed.cluster, name))
    yield made
    made.close()


def test_two_replicas_are_ready_and_one_leads(installed: Installation) -> None:
    replicas = installed.replicas()
    leader = installed.leader()
    (other,) = replicas.keys() - {leader}
    for name, replica in replicas.items():
        (status,) = replica["status"]["containerStatuses"]
        assert status["restartCount"] == 0
        conditions = installed.readiness(replica)
        assert all(c["ok"] for c in conditions.values()), conditions
        assert conditions["UnwatchedResources"]["message"] == "none"
        assert conditions["Mode"]["message"] == "evict"
        led = [r for r in installed.records(name) if r["event"] == "became leader"]
        assert len(led) == (name == leader)
    assert installed.readiness(replicas[leader])["Leader"]["message"] == "this instance"
    message = installed.readiness(replicas[other])["Leader"]["message"]
    assert message == f"another instance: {leader}"


def test_it_runs_without_privileges(
    installed: Installation, capsys: pytest.CaptureFixture[str]
) -> None:
    """According to the API server and to the kernel."""
    text = (MANIFESTS / "components" / "operator" / "deployment.yaml").read_text()
    shipped = yaml.safe_load(text)["spec"]["template"]["spec"]
    nobody = "\t".join(["65532"] * 4)  # real, effective, saved, of the file system
    privileges = {
        "Uid": nobody,
        "Gid": nobody,
        "NoNewPrivs": "1",
        "Seccomp": "2",
        **dict.fromkeys(CAPABILITIES, "0000000000000000"),
    }
    for replica in installed.replicas().values():
        spec = replica["spec"]
        assert spec["securityContext"] == shipped["securityContext"]
        (one,), (wanted,) = spec["containers"], shipped["containers"]
        assert one["securityContext"] == wanted["securityContext"]
        assert one["image"] == IMAGE
        process = installed.process(replica)
        text = (process / "status").read_text()
        status = dict(re.findall(r"^(\w+):\s*(.*)$", text, re.MULTILINE))
        assert {key: status[key] for key in privileges} == privileges
        mounts = [line.split() for line in (process / "mountinfo").read_text().splitlines()]
        (root,) = [m for m in mounts if m[4] == "/"]
        assert "ro" in root[5].split(",")
        with capsys.disabled():
            sys.stdout.write(f"\noperator in a pod: {status['VmRSS']} of memory")


def test_a_tainted_device_is_replaced(
    installed: Installation, workload: Workload, capsys: pytest.CaptureFixture[str]
) -> None:
    gpu_pod = workload.pod()
    assert workload.is_prepared(gpu_pod)
    assert list(workload.devices(gpu_pod).values()) == [gpu_pod.device["device"]]
    leader = installed.leader()
    began = time.monotonic()
    workload.taint_and_wait(gpu_pod)
    seconds = time.monotonic() - began
    assert wait_for("an Event", lambda: workload.events(gpu_pod)) == [_evicted_by(leader)]
    workload.wait_completed(gpu_pod)
    evicting = {
        name
        for name in installed.replicas()
        for record in installed.records(name)
        if record["event"] == "pod evicted" and record["uid"] == gpu_pod.uid
    }
    assert evicting == {leader}
    with capsys.disabled():
        sys.stdout.write(f"\nfrom the rule to a new pod with another device: {seconds:.1f} s\n")


def _evicted_by(name: str) -> tuple[str, str, str]:
    return ("DeviceTaintEviction", OPERATOR, name)


def test_the_other_replica_takes_over(installed: Installation, workload: Workload) -> None:
    gpu_pod = workload.pod()
    installed.replicas()
    old = installed.leader()
    transitions = installed.lease()["leaseTransitions"]
    installed.cluster.kubectl("-n", OPERATOR, "delete", "pod", old, "--wait=false")
    new = installed.leader(other_than=old)
    assert installed.lease()["leaseTransitions"] > transitions
    workload.taint_and_wait(gpu_pod)
    assert wait_for("an Event", lambda: workload.events(gpu_pod)) == [_evicted_by(new)]
    assert old not in installed.replicas()


def test_mode_auto_detects_that_the_in_tree_evictor_is_off(
    installed: Installation, workload: Workload
) -> None:
    """In mode auto, which takes a minute for two probes."""
    installed.install_operator()
    gpu_pod = workload.pod()
    replicas = installed.replicas()
    leader = installed.leader()

    def mode() -> str:
        return str(installed.readiness(replicas[leader])["Mode"]["message"])

    def evicts() -> bool:
        return mode().startswith("auto: evict")

    wait_for("it has selected evict", evicts, 100.0, forgiving=(OSError,))
    assert not [t for t in installed.objects() if t[0] == "DeviceTaintRule"], (
        "probe rules are deleted"
    )
    workload.taint_and_wait(gpu_pod)
    assert wait_for("an Event", lambda: workload.events(gpu_pod)) == [_evicted_by(leader)]


def test_the_operator_has_logged_no_errors(installed: Installation) -> None:
    for name in installed.replicas():
        records = installed.records(name)
        assert "caches synced" in [r["event"] for r in records]
        assert not [r for r in records if r["level"] in ("error", "critical")]
        assert not [r for r in records if "forbidden" in json.dumps(r)]


def test_uninstalling_leaves_no_objects(installed: Installation) -> None:
    """In the API server and on the node. Must be the last test of the module."""
    installed.replicas()
    installed.leader()
    made = {key for key in installed.objects() - installed.before if OPERATOR in key[2]}
    assert {"ClusterRole", "ClusterRoleBinding", "Namespace", "Lease"} <= {t[0] for t in made}
    assert {"Deployment", "Role", "RoleBinding", "ServiceAccount"} <= {t[0] for t in made}
    assert {"ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding"} <= {t[0] for t in made}
    installed.uninstall_operator()

    def nothing_is_left() -> bool:
        # The operator may create objects in its namespace or with this prefix, and Events.
        left = [t for t in installed.objects() - installed.before if "dragoman" in "/".join(t)]
        assert not left, left
        return True

    wait_for("all objects are deleted", nothing_is_left, timeout=60.0)
    assert made.isdisjoint(installed.objects())
    running = json.loads(installed.node.crictl("ps", "-o", "json"))["containers"]
    assert [c["metadata"]["name"] for c in running] == ["driver"]
