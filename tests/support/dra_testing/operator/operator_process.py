"""Runs the operator as a process, with the RBAC rules of its manifests, on a control plane.

No kubelet and no scheduler is running: tests bind pods and allocate claims themselves.
"""

from __future__ import annotations

import contextlib
import itertools
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from dra_core.repair import device_repair, repair_policy
from dra_testing.api.namespace import ApiNamespace
from dra_testing.objects import builders
from dra_testing.programs.program import Program
from testcluster import fixtures
from testcluster.cluster import Cluster
from testcluster.errors import ApiError
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

COMPONENT = MANIFESTS / "components/operator"
DRIVER = "evict.example.com"
NODE = "evict-node"
NAMESPACE = "dragoman-operator"
#: The user name of the service account.
USER = "system:serviceaccount:dragoman-operator:dragoman-operator"
GROUP = "/apis/resource.k8s.io/v1"
REPAIR_FLAGS = "--mode=observe", "--no-leader-election", "--repair-namespace=dragoman-repair"
_numbers = itertools.count(1)


def install(cluster: Cluster) -> None:
    """Create the service account, its permissions and a node."""
    cluster.apply(*(COMPONENT / f for f in ("namespace.yaml", "rbac.yaml", "admission.yaml")))
    cluster.api("POST", "/api/v1/nodes", {"metadata": {"name": NODE}})


class Operator(Program):
    """A running operator. ``prefix`` is a command that starts it, for example with limits."""

    def __init__(
        self,
        cluster: Cluster | None,
        log: Path,
        *arguments: str,
        account: Path | None = None,
        prefix: Sequence[str] = (),
        program: Sequence[str] = (sys.executable, "-m", "dra_operator"),
    ) -> None:
        self._reserve_port()
        if account is None:
            assert cluster is not None, "pass a cluster or an account"
            account = cluster.service_account_kubeconfig(NAMESPACE, "dragoman-operator")
        flags = (
            f"--kubeconfig={account}",
            "--lease-namespace=dragoman-operator",
            f"--http-address=127.0.0.1:{self.port}",
            "--log-format=json",
        )
        super().__init__([*flags, *arguments], log, program=(*prefix, *program))

    def wait_synced(self) -> None:
        self.wait_for("caches synced", timeout=30)

    def wait_ready(self) -> None:
        """Wait until the caches are synced and this instance leads."""
        self.wait_synced()
        self.wait_for("became leader", timeout=30)
        wait_for("the operator is ready", lambda: self.get("/readyz")[0] == 200)


def install_repair(cluster):
    install(cluster)
    names = ("namespace", "devicerepairpolicy", "devicerepair", "repair-admission", "rbac")
    parts = (MANIFESTS / "components/operator-repair" / f"{name}.yaml" for name in names)
    cluster.apply(COMPONENT / "devicemaintenance.yaml", *parts)
    paths = repair_policy.PATH, device_repair.PATH
    wait_for("the CRDs", lambda: [cluster.api("GET", p) for p in paths], forgiving=(ApiError,))


@contextlib.contextmanager
def repairing(config, folder, *more_flags, **options):
    """Yields a cluster and its operator, which carries out policies with its own permissions."""
    with fixtures.running(config, **options) as cluster:
        install_repair(cluster)
        with Operator(cluster, folder / "operator.log", *REPAIR_FLAGS, *more_flags) as operator:
            operator.wait_for("caches synced", timeout=120)
            yield cluster, operator
            assert not operator.events("unexpected error")


def pod_spec(claim: str) -> dict[str, Any]:
    """The smallest spec of a pod that uses the claim."""
    return {
        "automountServiceAccountToken": False,
        "containers": [{"name": "c", "image": "none", "resources": {"claims": [{"name": "x"}]}}],
        "resourceClaims": [{"name": "x", "resourceClaimName": claim}],
    }


class EvictionHarness(ApiNamespace):
    """Creates pods, claims, taint rules and slices, in a new namespace and a new pool."""

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        #: The node of its pods and allocations.
        self.node = NODE
        super().__init__(cluster.api, "evict-")
        self.cluster = cluster
        self.folder = folder
        minor = int(cluster.version.split(".")[1])
        version = "v1" if minor >= 37 else "v1beta2"
        self.rules = f"/apis/resource.k8s.io/{version}/devicetaintrules"

    def operator(self, *arguments: str, **options: Any) -> Operator:
        log = self.folder / f"operator-{next(_numbers)}.log"
        return Operator(self.cluster, log, *arguments, **options)

    def kubeconfig(self) -> Path:
        """Of the operator's service account."""
        return self.cluster.service_account_kubeconfig(NAMESPACE, "dragoman-operator")

    def claim(self, name: str, device: str, **result: Any) -> Any:
        """A claim with a device of the pool, as the scheduler allocates it."""
        made = self.cluster.api(
            "POST", self._claims, builders.claim(name, builders.request("r", "any"))
        )
        made["status"] = builders.allocated(builders.result(DRIVER, self.name, device) | result)
        made["metadata"]["finalizers"] = ["resource.kubernetes.io/delete-protection"]
        self.cluster.api("PUT", f"{self._claims}/{name}", made)
        current = self.read_claim(name) | {"status": made["status"]}
        return self.cluster.api("PUT", f"{self._claims}/{name}/status", current)

    def claim_to_attach(self, name, device):
        """As the scheduler leaves it while its pod waits for the binding condition."""
        made = self.cluster.api(
            "POST", self._claims, builders.claim(name, builders.request("r", "any"))
        )
        result = builders.result(DRIVER, self.name, device)
        result["bindingConditions"] = ["example.com/Attached"]
        result["bindingFailureConditions"] = ["example.com/Failed"]
        status = builders.allocated(result, node=self.node)
        status["allocation"]["allocationTimestamp"] = made["metadata"]["creationTimestamp"]
        self.cluster.api("PUT", f"{self._claims}/{name}/status", made | {"status": status})

    def pod_with(self, device: str, name: str, **result: Any) -> None:
        """A running pod, and a claim with the same name."""
        self.claim(name, device, **result)
        self.pod(name, name)

    def pod(
        self, name: str, claim: str, *, grace: int = 0, extended: bool = False, **labels: str
    ) -> str:
        """A running pod that uses the claim; returns its UID.

        The claim controller reserves the claim for the pod. With ``extended`` the pod requests an
        extended resource: its claim is only in the status, and the harness reserves it.
        """
        spec = pod_spec(claim) | {"nodeName": self.node, "terminationGracePeriodSeconds": grace}
        if extended:
            spec["containers"][0]["resources"] = {"limits": {"example.com/x": "1"}}
            del spec["resourceClaims"]
        body = {"metadata": {"name": name, "labels": labels}, "spec": spec}
        uid = str(self.cluster.api("POST", self._pods, body)["metadata"]["uid"])
        ready = {"type": "Ready", "status": "True"}
        status: dict[str, Any] = {"phase": "Running", "conditions": [ready]}
        if extended:
            self._reserve(claim, name, uid)
            mapping = {"containerName": "c", "resourceName": "example.com/x", "requestName": "r"}
            status["extendedResourceClaimStatus"] = {
                "resourceClaimName": claim,
                "requestMappings": [mapping],
            }
        path = f"{self._pods}/{name}/status"
        self.cluster.api("PATCH", path, {"status": status}, patch="strategic")
        wait_for(
            f"claim {claim} is reserved for {name}",
            lambda: uid in [one["uid"] for one in self.read_claim(claim)["status"]["reservedFor"]],
        )
        return uid

    def _reserve(self, claim: str, pod: str, uid: str) -> None:
        """Make the pod the owner of the claim, as the scheduler does."""
        path = f"{self._claims}/{claim}"
        owner = {"apiVersion": "v1", "kind": "Pod", "name": pod, "uid": uid, "controller": True}
        self.cluster.api("PATCH", path, {"metadata": {"ownerReferences": [owner]}})
        consumer = {"resource": "pods", "name": pod, "uid": uid}
        self.cluster.api("PATCH", f"{path}/status", {"status": {"reservedFor": [consumer]}})

    def rule(self, name: str, effect: str = "NoExecute", **selector: Any) -> None:
        """A rule for devices of the pool; ``selector`` adds fields, or removes them with None."""
        taint = {"key": "example.com/bad", "value": "yes", "effect": effect}
        where = {"driver": DRIVER, "pool": self.name, **selector}
        where = {field: value for field, value in where.items() if value is not None}
        self.create_rule(name, where, taint)

    def create_rule(self, name: str, selector: Any, taint: dict[str, Any]) -> None:
        """A rule with exactly this selector and taint, in the version that the cluster serves."""
        spec = {"deviceSelector": selector, "taint": taint}
        body = {"metadata": {"name": f"{self.name}-{name}"}, "spec": spec}
        self.cluster.api("POST", self.rules, body)

    def wait_received(self) -> None:
        """Wait until the operator knows all pods. It receives rules by another watch."""
        pool = f"{self.name}-other"
        self.claim("clock", "dev-0", pool=pool)
        self.pod("clock", "clock")
        self.rule("last", pool=pool)
        wait_for("the last pod is evicted", lambda: "clock" not in self.remaining())

    def read_rule(self, name: str) -> Any:
        return self.cluster.api("GET", f"{self.rules}/{self.name}-{name}")

    def condition(self, name: str) -> dict[str, Any]:
        """The condition EvictionInProgress of a rule; empty if it is not set."""
        conditions = self.read_rule(name).get("status", {}).get("conditions", [])
        found = [item for item in conditions if item["type"] == "EvictionInProgress"]
        return found[0] if found else {}

    def delete_rule(self, name: str) -> None:
        self.cluster.api("DELETE", f"{self.rules}/{self.name}-{name}")

    def slice(self, name: str, *devices: dict[str, Any]) -> None:
        """Create or replace a slice of the pool."""
        full_name = f"{self.name}-{name}"
        path = f"{GROUP}/resourceslices/{full_name}"
        body = builders.resource_slice(
            NODE, *devices, driver=DRIVER, name=full_name, pool=self.name
        )
        try:
            found = self.cluster.api("GET", path)
        except ApiError:
            self.cluster.api("POST", f"{GROUP}/resourceslices", body)
            return
        body["metadata"]["resourceVersion"] = found["metadata"]["resourceVersion"]
        self.cluster.api("PUT", path, body)

    def budget(self, available: int, budget: str = "b", **labels: str) -> None:
        """Create or change a PodDisruptionBudget for pods with these labels."""
        path = f"/apis/policy/v1/namespaces/{self.name}/poddisruptionbudgets"
        spec = {"minAvailable": available, "selector": {"matchLabels": labels}}
        try:
            self.cluster.api("PATCH", f"{path}/{budget}", {"spec": spec})
        except ApiError:
            self.cluster.api("POST", path, {"metadata": {"name": budget}, "spec": spec})

    def allowed_disruptions(self) -> int:
        """From the status of the budget, once it is up to date."""
        path = f"/apis/policy/v1/namespaces/{self.name}/poddisruptionbudgets/b"
        found = self.cluster.api("GET", path)
        seen = found.get("status", {}).get("observedGeneration")
        if seen != found["metadata"]["generation"]:
            raise LookupError("the status is outdated")
        return int(found["status"]["disruptionsAllowed"])

    def pods(self) -> dict[str, dict[str, Any]]:
        """By name."""
        items = self.cluster.api("GET", self._pods)["items"]
        return {item["metadata"]["name"]: item for item in items}

    def remaining(self) -> set[str]:
        """Names of the pods that are not being deleted."""
        return {n for n, p in self.pods().items() if "deletionTimestamp" not in p["metadata"]}

    def events(self, pod: str, namespace: str = "") -> list[tuple[str, str]]:
        """Type and reason of the operator's Events about a pod or another object."""
        return [
            (item["type"], item["reason"])
            for item in self._events(pod, namespace)
            if item.get("reportingController") == "dragoman-operator"
        ]

    def notes(self, pod: str, reason: str) -> list[str]:
        """Of the operator's Events about a pod with this reason."""
        return [item["note"] for item in self._events(pod) if item["reason"] == reason]

    def close(self) -> None:
        """Delete all objects; without a kubelet pods need a grace period of zero."""
        for folder in (self.rules, f"{GROUP}/resourceslices"):
            try:
                items = self.cluster.api("GET", folder)["items"]
            except ApiError:
                continue  # not served
            for item in items:
                if item["metadata"]["name"].startswith(f"{self.name}-"):
                    self.cluster.api("DELETE", f"{folder}/{item['metadata']['name']}")
        self.cluster.api("DELETE", f"{self._pods}?gracePeriodSeconds=0")
        self.cluster.api("DELETE", f"/api/v1/namespaces/{self.name}")
