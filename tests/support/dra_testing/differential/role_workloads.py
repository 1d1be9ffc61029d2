"""Random workloads with several roles, each on its own nodes of a real control plane.

Their controllers do not run. The pods are made here, with the labels that their sources give them.
"""

import random

from dra_testing.api.scheduling_harness import Harness
from dra_testing.objects.builders import from_template, pod_spec, resource

#: The label that a Job, a group or the whole workload has in common.
KINDS = {
    "JobSet": "job-name",
    "LeaderWorkerSet": "leaderworkerset.sigs.k8s.io/group-index",
    "PyTorchJob": "training.kubeflow.org/job-name",
}
#: Why pods may stay pending. With none of them does their number depend on the scheduler's order.
OBSTACLES = ("count", "taint", "anti-affinity")


class RoleWorkload:
    def __init__(self, api, kind, obstacle, seed, change=None):
        """``change`` has the facts of a change that was tried on a workload of the same seed."""
        self.harness = harness = Harness(api)
        self.kind = kind
        self._arguments = kind, obstacle, seed
        draw = random.Random(f"{kind}/{obstacle}/{seed}")
        self._size = draw.randint(2, 4)
        gpus = 4 if obstacle == "anti-affinity" else draw.randint(1, 3)
        taints = [{"key": "example.com/gpu", "effect": "NoSchedule"}] if obstacle == "taint" else []
        for number in range(draw.randint(2, 3)):
            node = harness.node(f"n{number}")
            api("PATCH", f"/api/v1/nodes/{node}", {"spec": {"taints": taints}})
            harness.slice(node, *(f"gpu-{index}" for index in range(gpus)))
        self._spec = pod_spec(from_template("t"))
        if obstacle == "anti-affinity":
            term = {
                "topologyKey": "kubernetes.io/hostname",
                "labelSelector": {},
                "matchLabelKeys": [KINDS[kind]],
            }
            required = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
            self._spec["affinity"] = {"podAntiAffinity": required}
        count = 8 if obstacle == "count" else 1
        if change:
            self._spec |= change.get("spec", {})
            for devices in filter(
                None, [change.get("devices"), *change.get("claims", {}).values()]
            ):
                count = devices["requests"][0]["exactly"].get("count", 1)
        harness.template("t", harness.request(count=count))

    def __repr__(self):
        return f"{self.harness.name} {self._arguments}"

    def changed(self, change):
        """A copy on equal nodes."""
        return RoleWorkload(self.harness.api, *self._arguments, change)

    @property
    def manifest(self):
        template = {"spec": self._spec}
        if self.kind == "JobSet":
            api = "jobset.x-k8s.io/v1alpha2"
            job = {"spec": {"parallelism": self._size, "template": template}}
            first = {"name": "a", "template": {"spec": {"template": template}}}
            spec = {"replicatedJobs": [first, {"name": "b", "replicas": 2, "template": job}]}
        elif self.kind == "LeaderWorkerSet":
            api = "leaderworkerset.x-k8s.io/v1"
            group = {"size": self._size, "workerTemplate": template}
            spec = {"replicas": 2, "leaderWorkerTemplate": group}
        else:
            api = "kubeflow.org/v1"
            workers = {"replicas": self._size, "template": template}
            spec = {"pytorchReplicaSpecs": {"Master": {"template": template}, "Worker": workers}}
        return resource(self.kind, "w", spec, api, namespace=self.harness.name)

    def create(self):
        if self.kind == "JobSet":
            common = {"jobset.sigs.k8s.io/jobset-name": "w"}
            values = ["w-a-0", *["w-b-0", "w-b-1"] * self._size]
        elif self.kind == "LeaderWorkerSet":
            common = {"leaderworkerset.sigs.k8s.io/name": "w"}
            values = ["0", "1"] * self._size
        else:
            common = {}
            values = ["w"] * (1 + self._size)
        for number, value in enumerate(values):
            labels = common | {KINDS[self.kind]: value}
            self.harness.create(resource("Pod", f"w-{number}", self._spec, "v1", labels=labels))
