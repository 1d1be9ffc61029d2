"""Says where the workloads of other projects have their pod templates, and for how many pods.

Their controllers are not modelled: each template becomes a *part*, a plain set of equal pods.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from dra_core.errors import InvalidField, shorten
from dra_core.model.objects import empty_map
from dra_core.wire import JSON

#: In a part: a regular expression for each label by which its running pods are known.
POD_LABELS: Final = "podLabels"


@dataclass(frozen=True, slots=True)
class Field:
    """A value in a manifest that may be invalid. The methods raise InvalidField."""

    value: Any
    path: str = ""

    def at(self, path: str) -> Field:
        """The value of a missing field is None."""
        if not isinstance(self.value, dict | None):
            raise InvalidField(self.path, f"{shorten(self.value)} is not an object")
        name, _, rest = path.partition(".")
        child = Field((self.value or {}).get(name), f"{self.path}.{name}".lstrip("."))
        return child.at(rest) if rest else child

    def items(self) -> list[Field]:
        if not isinstance(self.value, list):
            raise InvalidField(self.path, f"{shorten(self.value)} is not a list")
        return [Field(item, f"{self.path}[{index}]") for index, item in enumerate(self.value)]

    def number(self, path: str, default: int) -> int:
        field = self.at(path)
        if field.value is None:
            return default
        if type(field.value) is not int or field.value < 0:
            raise InvalidField(field.path, f"{shorten(field.value)} must be a whole number from 0")
        return field.value


@dataclass(frozen=True, slots=True)
class Role:
    """One sort of pods. ``count``, ``templates`` and ``name_field`` start at ``path``."""

    path: str
    count: Callable[[Field], int]
    #: What the controller gives the pods. NAME stands for the object's name, ROLE for the role's.
    labels: Mapping[str, str]
    #: Regular expressions for the labels whose values are not known beforehand.
    label_patterns: Mapping[str, str] = empty_map()
    #: The first that exists is used.
    templates: tuple[str, ...] = ("template",)
    name: str = ""
    #: If ``path`` is a list of roles, where each has its name.
    name_field: str = ""


@dataclass(frozen=True, slots=True)
class Kind:
    roles: tuple[Role, ...]
    #: What its controller can do that decides whether pods run.
    left_out: str
    suspend: str = "spec.suspend"


def _job_pods(job: Field) -> int:
    parallelism = job.number("template.spec.parallelism", 1)
    completions = job.number("template.spec.completions", parallelism)
    return job.number("replicas", 1) * min(parallelism, completions)


def _group_workers(spec: Field) -> int:
    size = spec.number("leaderWorkerTemplate.size", 1)
    return spec.number("replicas", 1) * max(size - 1, 0)


def _ray_workers(group: Field) -> int:
    if group.at("suspend").value:
        return 0
    replicas = max(group.number("replicas", 0), group.number("minReplicas", 0))
    return min(replicas, group.number("maxReplicas", replicas)) * group.number("numOfHosts", 1)


def _replicas(default: int) -> Callable[[Field], int]:
    return lambda role: role.number("replicas", default)


def _kubeflow(path: str, role_label: str, defaults: Mapping[str, int], left_out: str) -> Kind:
    labels = {
        "training.kubeflow.org/job-name": "NAME",
        f"training.kubeflow.org/{role_label}": "ROLE",
    }
    roles = (
        Role(f"{path}.{name}", _replicas(default), labels, name=name.lower())
        for name, default in defaults.items()
    )
    return Kind(tuple(roles), left_out, "spec.runPolicy.suspend")


def _ray(path: str, cluster_name: str, left_out: str) -> Kind:
    patterns = {"ray.io/cluster": cluster_name}
    head = {"ray.io/node-type": "head"}
    worker = {"ray.io/node-type": "worker", "ray.io/group": "ROLE"}
    roles = (
        Role(f"{path}.headGroupSpec", lambda _: 1, head, patterns, name="head"),
        Role(f"{path}.workerGroupSpecs", _ray_workers, worker, patterns, name_field="groupName"),
    )
    return Kind(roles, left_out)


_JOBS: Final = Role(
    "spec.replicatedJobs",
    _job_pods,
    {"jobset.sigs.k8s.io/jobset-name": "NAME", "jobset.sigs.k8s.io/replicatedjob-name": "ROLE"},
    templates=("template.spec.template",),
    name_field="name",
)
_LEADERS: Final = Role(
    "spec",
    _replicas(1),
    {"leaderworkerset.sigs.k8s.io/name": "NAME", "leaderworkerset.sigs.k8s.io/worker-index": "0"},
    templates=("leaderWorkerTemplate.leaderTemplate", "leaderWorkerTemplate.workerTemplate"),
    name="leader",
)
_WORKERS: Final = Role(
    "spec",
    _group_workers,
    {"leaderworkerset.sigs.k8s.io/name": "NAME"},
    {"leaderworkerset.sigs.k8s.io/worker-index": r"[1-9]\d*"},
    templates=("leaderWorkerTemplate.workerTemplate",),
    name="worker",
)
#: What KubeRay appends to the name of an object to name its RayCluster.
_SUFFIX: Final = "(-raycluster)?-[bcdfghj-np-tv-z0-9]{5}"
_RAY_JOB: Final = "gangs, autoscaling, the pod that submits the job"

#: By ``apiVersion`` and ``kind``.
KINDS: Final[Mapping[tuple[str, str], Kind]] = {
    ("jobset.x-k8s.io/v1alpha2", "JobSet"): Kind(
        (_JOBS,), "gangs, exclusive placement, jobs that wait for others"
    ),
    ("leaderworkerset.x-k8s.io/v1", "LeaderWorkerSet"): Kind(
        (_LEADERS, _WORKERS), "gangs, exclusive placement, which groups get all their pods"
    ),
    ("kubeflow.org/v2beta1", "MPIJob"): _kubeflow(
        "spec.mpiReplicaSpecs", "job-role", {"Launcher": 1, "Worker": 0}, "gangs"
    ),
    ("kubeflow.org/v1", "MPIJob"): _kubeflow(
        "spec.mpiReplicaSpecs", "replica-type", {"Launcher": 1, "Worker": 0}, "gangs"
    ),
    ("kubeflow.org/v1", "PyTorchJob"): _kubeflow(
        "spec.pytorchReplicaSpecs", "replica-type", {"Master": 1, "Worker": 1}, "gangs, autoscaling"
    ),
    ("ray.io/v1", "RayCluster"): _ray("spec", "NAME", "gangs, autoscaling"),
    ("ray.io/v1", "RayJob"): _ray("spec.rayClusterSpec", f"NAME{_SUFFIX}", _RAY_JOB),
    ("ray.io/v1", "RayCronJob"): _ray(
        "spec.jobTemplate.rayClusterSpec", rf"NAME-\w+{_SUFFIX}", f"{_RAY_JOB}, runs that overlap"
    ),
    ("ray.io/v1", "RayService"): _ray(
        "spec.rayClusterConfig", f"NAME{_SUFFIX}", "gangs, autoscaling, an upgrade's second cluster"
    ),
}


def kind_of(item: Mapping[str, Any]) -> Kind | None:
    return KINDS.get((str(item.get("apiVersion")), str(item.get("kind"))))


def parts(item: JSON, kind: Kind) -> Iterator[tuple[str, JSON]]:
    """Yields the path of each pod template, and a workload for its pods. Raises InvalidField."""
    for role in kind.roles:
        field = Field(item).at(role.path)
        if field.value is None:
            continue
        entries = field.items() if role.name_field else [field]
        for entry in entries:
            template = _template(entry, role)
            part = _part(item, role, entry, template)
            part["spec"]["suspend"] = Field(item).at(kind.suspend).value
            yield template.path, part


def _template(entry: Field, role: Role) -> Field:
    candidates = [entry.at(path) for path in role.templates]
    template = next((field for field in candidates if field.value), candidates[-1])
    containers = template.at("spec.containers")
    if not containers.value:
        raise InvalidField(containers.path, "is required")
    return template


def _part(item: JSON, role: Role, entry: Field, template: Field) -> JSON:
    name = str(item["metadata"]["name"])
    role_name = role.name or entry.at(role.name_field).value
    if not role_name:
        raise InvalidField(entry.at(role.name_field).path, "is required")
    names = {"NAME": name, "ROLE": str(role_name)}
    labels = {key: names.get(value, value) for key, value in role.labels.items()}
    patterns = {key: re.escape(value) for key, value in labels.items()}
    for key, pattern in role.label_patterns.items():
        patterns[key] = pattern.replace("NAME", re.escape(name))
    spec = {
        "replicas": role.count(entry),
        "selector": {"matchLabels": labels},
        "template": template.value,
    }
    metadata = item["metadata"] | {"name": f"{name}-{role_name}"}
    return {"kind": item["kind"], "metadata": metadata, "spec": spec, POD_LABELS: patterns}


def has_pod(part: JSON, labels: Mapping[str, str]) -> bool:
    patterns = part[POD_LABELS].items()
    return all(re.fullmatch(pattern, labels.get(key, "")) for key, pattern in patterns)
