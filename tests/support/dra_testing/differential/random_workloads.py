"""Random workloads, each with nodes, a namespace and rules of admission of its own."""

from __future__ import annotations

import random
from typing import Any

from dra_testing.api.scheduling_harness import Harness
from dra_testing.objects.builders import from_template, pod_spec
from testcluster.polling import wait_for

HOST = "kubernetes.io/hostname"
#: A node is created with this taint, and no controller removes it in these tests.
NOT_READY = {"key": "node.kubernetes.io/not-ready", "operator": "Exists"}
#: The share of workloads with each feature. The first ones are modelled.
FEATURES = {
    "limit-range": 0.4, "runtime-class": 0.4, "quota": 0.4, "priority": 0.3, "apart": 0.15,
    "spread": 0.15, "extended": 0.15, "selector": 0.25,
    "volumes": 0.05, "scheduler": 0.05, "gates": 0.05, "pod-group": 0.05,
}  # fmt: skip


class RandomWorkload:
    """Creates all that the workload needs. :meth:`create` then creates the workload itself."""

    def __init__(self, harness: Harness, seed: str) -> None:
        self.harness, self.seed, self._dice = harness, seed, random.Random(seed)
        self.features = {name for name, share in FEATURES.items() if self._dice.random() < share}
        self.kind = self._dice.choice(
            ["Deployment", "Deployment", "Job", "StatefulSet", "DaemonSet"]
        )
        self._nodes = [self._node(number) for number in range(self._dice.randint(1, 3))]
        self._count = self._dice.choice([1, 1, 1, 2, 3])
        harness.template("t", harness.request(count=self._count))
        self.spec = pod_spec(from_template("t")) | {
            "nodeSelector": {"harness": harness.name},
            "tolerations": [NOT_READY],
            "terminationGracePeriodSeconds": 0,
            "restartPolicy": "Never" if self.kind == "Job" else "Always",
        }
        self._resources = self.spec["containers"][0]["resources"]
        for part in self._dice.choice([(), (), ("requests",), ("requests",), ("limits",)]):
            self._resources[part] = {"cpu": self._dice.choice(["500m", "1", "2", "3"])}
        for name in sorted(self.features):
            getattr(self, f"_{name.replace('-', '_')}")()
        self.manifest = self._manifest()

    def __repr__(self) -> str:
        return f"{self.seed}: {self.kind} {self.harness.name} with {sorted(self.features)}"

    def _node(self, number: int) -> str:
        harness, dice = self.harness, self._dice
        taints = [{"key": "dedicated", "effect": "NoSchedule"}] * (dice.random() < 0.25)
        name = harness.node(f"n{number}", taints=taints)
        labels = {"runtime": dice.choice("aab"), "zone": dice.choice("xy")}
        harness.api("PATCH", f"/api/v1/nodes/{name}", {"metadata": {"labels": labels}})
        harness.slice(name, *(f"d{n}" for n in range(dice.choice([0, 1, 2, 3, 4, 4, 6]))))
        return name

    def _post(self, path: str, **body: Any) -> None:
        self.harness.api("POST", path, {"metadata": {"name": self.harness.name}, **body})

    def _limit_range(self) -> None:
        rule = self._dice.choice(
            [
                {"default": {"cpu": "2"}},
                {"defaultRequest": {"cpu": "1500m"}},
                {"default": {"cpu": "3"}, "defaultRequest": {"cpu": "1"}},
                {"max": {"cpu": "2"}},
                {"min": {"cpu": "1500m"}},
                {"default": {"cpu": "3"}, "maxLimitRequestRatio": {"cpu": "2"}},
            ]
        )
        path = f"/api/v1/namespaces/{self.harness.name}/limitranges"
        self._post(path, spec={"limits": [{"type": "Container", **rule}]})

    def _runtime_class(self) -> None:
        parts = {
            "nodeSelector": {"runtime": self._dice.choice("aab")},
            "tolerations": [{"key": "dedicated", "operator": "Exists"}],
        }
        scheduling = {name: part for name, part in parts.items() if self._dice.random() < 0.6}
        overhead = {"podFixed": {"cpu": self._dice.choice(["0", "1", "2"])}}
        path = "/apis/node.k8s.io/v1/runtimeclasses"
        self._post(path, handler="runc", scheduling=scheduling, overhead=overhead)
        self.spec["runtimeClassName"] = self._dice.choice([*[self.harness.name] * 9, "missing"])

    def _quota(self) -> None:
        names = [f"{self.harness.driver}.deviceclass.resource.k8s.io/devices"] * 3
        names += ["count/resourceclaims.resource.k8s.io", "requests.cpu", "limits.cpu", "pods"]
        names += [f"requests.{self.harness.driver}/gpu"] * 3 * ("extended" in self.features)
        hard = {self._dice.choice(names): str(self._dice.randint(0, 5))}
        path = f"/api/v1/namespaces/{self.harness.name}/resourcequotas"
        self._post(path, spec={"hard": hard})
        status = lambda: self.harness.api("GET", f"{path}/{self.harness.name}")["status"]  # noqa: E731
        wait_for("the quota is in force", lambda: status().get("used"), timeout=60)

    def _priority(self) -> None:
        policy = self._dice.choice(["Never", "PreemptLowerPriority"])
        self._post("/apis/scheduling.k8s.io/v1/priorityclasses", value=9, preemptionPolicy=policy)
        self.spec["priorityClassName"] = self._dice.choice([*[self.harness.name] * 9, "missing"])
        busy = {"name": "main", "image": "none", "resources": {"requests": {"cpu": "3"}}}
        spec = {
            "containers": [busy],
            "nodeName": self._nodes[0],
            "terminationGracePeriodSeconds": 0,
        }
        self._post("/api/v1/namespaces/default/pods", spec=spec)

    def _rule(self) -> Any:
        key = self._dice.choice([HOST, HOST, "zone"])
        return {"topologyKey": key, "labelSelector": {"matchLabels": {"app": "w"}}}

    def _apart(self) -> None:
        required = {"requiredDuringSchedulingIgnoredDuringExecution": [self._rule()]}
        self.spec["affinity"] = {"podAntiAffinity": required}

    def _spread(self) -> None:
        if self.kind != "DaemonSet":
            rule = self._rule() | {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
            self.spec["topologySpreadConstraints"] = [rule]

    def _extended(self) -> None:
        name = f"{self.harness.driver}/gpu"
        path = f"/apis/resource.k8s.io/v1/deviceclasses/{self.harness.driver}"
        self.harness.api("PATCH", path, {"spec": {"extendedResourceName": name}})
        self._resources["limits"] = self._resources.get("limits", {}) | {name: str(self._count)}
        del self._resources["claims"], self.spec["resourceClaims"]

    def _selector(self) -> None:
        self.spec["nodeSelector"]["runtime"] = self._dice.choice("aab")

    def _volumes(self) -> None:
        self.spec["volumes"] = [{"name": "v", "persistentVolumeClaim": {"claimName": "missing"}}]

    def _scheduler(self) -> None:
        self.spec["schedulerName"] = "volcano"

    def _gates(self) -> None:
        self.spec["schedulingGates"] = [{"name": "example.com/wait"}]

    def _pod_group(self) -> None:
        self.spec["schedulingGroup"] = {"podGroupName": "missing"}

    def _manifest(self) -> Any:
        replicas, labels = self._dice.randint(1, 6), {"app": "w"}
        spec: Any = {
            "Deployment": {"replicas": replicas},
            "StatefulSet": {"replicas": replicas, "podManagementPolicy": "Parallel"},
            "Job": {"parallelism": replicas},
            "DaemonSet": {},
        }[self.kind]
        spec["template"] = {"metadata": {"labels": labels}, "spec": self.spec}
        spec |= {} if self.kind == "Job" else {"selector": {"matchLabels": labels}}
        return {
            "apiVersion": "batch/v1" if self.kind == "Job" else "apps/v1",
            "kind": self.kind,
            "metadata": {"name": "w", "namespace": self.harness.name},
            "spec": spec,
        }

    def create(self) -> None:
        root = f"/apis/{self.manifest['apiVersion']}/namespaces/{self.harness.name}"
        self.harness.api("POST", f"{root}/{self.kind.lower()}s", self.manifest)
