"""Finds the pod templates and pod counts of other projects' workloads, such as JobSets.

Their controllers are not modelled: each template becomes a *part*, a plain set of equal pods. Where
affinity tells the Jobs of a JobSet or the groups of a LeaderWorkerSet apart, each is a part.

A *role* is one sort of a workload's pods, such as its workers. A *group* is one numbered copy of a
role's pods, such as one Job of a JobSet.
"""

from __future__ import annotations

import difflib
import hashlib
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from dra_core.allocation.placement.inter_pod_rules import labels_of, selected_keys
from dra_core.cluster.snapshot import namespace_of
from dra_core.errors import InvalidField, shorten
from dra_core.model.objects import empty_map
from dra_core.wire import JSON

#: The key under which a part has a regular expression for each label that identifies its pods.
POD_LABELS: Final = "podLabels"
#: A workload with more groups is not split into them, since that would take too long.
_GROUPS_MAX: Final = 256
_INT32_MAX: Final = 2**31 - 1


@dataclass(frozen=True, slots=True)
class Field:
    """A value in a manifest that may be invalid. The methods raise InvalidField."""

    value: Any
    path: str = ""

    def at(self, path: str) -> Field:
        """Returns the field at a dotted path below this one. A missing field has the value None."""
        if not isinstance(self.value, dict | None):
            raise InvalidField(self.path, f"{shorten(self.value)} is not an object")
        name, _, rest = path.partition(".")
        child = Field((self.value or {}).get(name), f"{self.path}.{name}".lstrip("."))
        return child.at(rest) if rest else child

    def items(self) -> list[Field]:
        if not isinstance(self.value, list):
            raise InvalidField(self.path, f"{shorten(self.value)} is not a list")
        return [Field(item, f"{self.path}[{index}]") for index, item in enumerate(self.value)]

    def number(self, name: str, default: int) -> int:
        """Returns the count in the child field ``name``, or ``default`` if it is missing."""
        field = self.at(name)
        if field.value is None:
            self._refuse_misspelt(name)
            return default
        if type(field.value) is not int or not 0 <= field.value <= _INT32_MAX:
            text = f"{shorten(field.value)} must be a whole number from 0 to {_INT32_MAX}"
            raise InvalidField(field.path, text)
        return field.value

    def _refuse_misspelt(self, name: str) -> None:
        """Raises InvalidField if a key looks like a misspelling of ``name``.

        With the default in place of a misspelt count, pods would be dropped silently.
        """
        for key in self.value or ():
            if key != name and difflib.get_close_matches(name.lower(), [str(key).lower()], 1, 0.85):
                raise InvalidField(f"{self.path}.{key}", f"unknown field, did you mean {name!r}?")


@dataclass(frozen=True, slots=True)
class Groups:
    """How a controller labels the numbered groups of a role's pods, such as a JobSet's Jobs."""

    index_label: str
    #: A format string for the name of the group's Job or leader pod.
    name: str
    #: Further labels. In their values, ``{group}`` is the group's name and ``{key}`` a hash of it.
    labels: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Role:
    """Where a kind describes one sort of its pods, such as the workers.

    ``count``, ``templates`` and ``name_field`` are relative to ``path``. In labels, ``{role}``
    stands for the role's name.
    """

    path: str
    #: Returns the number of pods. If the role has ``groups``, that is the number per group.
    count: Callable[[Field], int]
    #: The labels that tell its pods from those of the other roles.
    labels: Mapping[str, str]
    #: Regular expressions for such labels whose values are not known beforehand.
    label_patterns: Mapping[str, str] = empty_map()
    #: Other labels that the controller adds to the pods, unless the template sets them.
    more_labels: Mapping[str, str] = empty_map()
    groups: Groups | None = None
    #: The paths of its pod template. The first that exists is used.
    templates: tuple[str, ...] = ("template",)
    name: str = ""
    #: If ``path`` is a list of roles, the field that holds the name of each.
    name_field: str = ""


@dataclass(frozen=True, slots=True)
class Kind:
    """A kind of custom workload: its roles, and how its pods are labelled."""

    roles: tuple[Role, ...]
    #: The label in which all its pods have the object's name.
    name_label: str
    #: A regular expression for the suffix that the controller appends to that name.
    suffix_pattern: str = ""
    #: An example of that suffix, for simulated pods.
    suffix: str = ""
    #: The path of the field that suspends the workload.
    suspend: str = "spec.suspend"


def _job_pods(job: Field) -> int:
    """Returns how many pods one Job of a JobSet's ``replicatedJobs`` entry runs at a time."""
    spec = job.at("template.spec")
    parallelism = spec.number("parallelism", 1)
    return min(parallelism, spec.number("completions", parallelism))


def _group_workers(spec: Field) -> int:
    """Returns the workers in one group of a LeaderWorkerSet. ``size`` includes the leader."""
    return max(spec.at("leaderWorkerTemplate").number("size", 1) - 1, 0)


def _ray_workers(group: Field) -> int:
    if group.at("suspend").value:
        return 0
    replicas = max(group.number("replicas", 0), group.number("minReplicas", 0))
    return min(replicas, group.number("maxReplicas", replicas)) * group.number("numOfHosts", 1)


def _replicas(default: int) -> Callable[[Field], int]:
    return lambda role: role.number("replicas", default)


def _kubeflow(path: str, role_label: str, defaults: Mapping[str, int], operator: str) -> Kind:
    """Describes a Kubeflow job. ``defaults`` has the default number of replicas of each role."""
    roles = []
    for name, default in defaults.items():
        labels = {f"training.kubeflow.org/{role_label}": "{role}"}
        more_labels = {"training.kubeflow.org/operator-name": operator}
        if name == "Master":
            more_labels["training.kubeflow.org/job-role"] = "master"
        count = _replicas(default)
        roles.append(
            Role(f"{path}.{name}", count, labels, more_labels=more_labels, name=name.lower())
        )
    return Kind(tuple(roles), "training.kubeflow.org/job-name", suspend="spec.runPolicy.suspend")


def _ray(path: str, suffix_pattern: str = "", suffix: str = "") -> Kind:
    """Describes a KubeRay kind whose cluster spec is at ``path``."""
    common = {
        "ray.io/is-ray-node": "yes",
        "app.kubernetes.io/name": "kuberay",
        "app.kubernetes.io/created-by": "kuberay-operator",
    }
    head = Role(
        f"{path}.headGroupSpec",
        lambda _: 1,
        {"ray.io/node-type": "head"},
        more_labels=common | {"ray.io/group": "headgroup"},
        name="head",
    )
    workers = Role(
        f"{path}.workerGroupSpecs",
        _ray_workers,
        {"ray.io/node-type": "worker", "ray.io/group": "{role}"},
        more_labels=common,
        name_field="groupName",
    )
    return Kind((head, workers), "ray.io/cluster", suffix_pattern, suffix)


_JOBS: Final = Role(
    "spec.replicatedJobs",
    _job_pods,
    {"jobset.sigs.k8s.io/replicatedjob-name": "{role}"},
    groups=Groups(
        "jobset.sigs.k8s.io/job-index",
        "{name}-{role}-{index}",
        {
            "jobset.sigs.k8s.io/job-key": "{key}",
            "job-name": "{group}",
            "batch.kubernetes.io/job-name": "{group}",
        },
    ),
    templates=("template.spec.template",),
    name_field="name",
)
_LEADER_GROUPS: Final = Groups(
    "leaderworkerset.sigs.k8s.io/group-index",
    "{name}-{index}",
    {"leaderworkerset.sigs.k8s.io/group-key": "{key}"},
)
_LEADERS: Final = Role(
    "spec",
    lambda _: 1,
    {"leaderworkerset.sigs.k8s.io/worker-index": "0"},
    groups=_LEADER_GROUPS,
    templates=("leaderWorkerTemplate.leaderTemplate", "leaderWorkerTemplate.workerTemplate"),
    name="leader",
)
_WORKERS: Final = Role(
    "spec",
    _group_workers,
    {},
    {"leaderworkerset.sigs.k8s.io/worker-index": r"[1-9]\d*"},
    groups=_LEADER_GROUPS,
    templates=("leaderWorkerTemplate.workerTemplate",),
    name="worker",
)
#: What KubeRay appends to the name of an object to name its RayCluster.
_SUFFIX: Final = "(-raycluster)?-[bcdfghj-np-tv-z0-9]{5}"

#: By ``apiVersion`` and ``kind``.
KINDS: Final[Mapping[tuple[str, str], Kind]] = {
    ("jobset.x-k8s.io/v1alpha2", "JobSet"): Kind((_JOBS,), "jobset.sigs.k8s.io/jobset-name"),
    ("leaderworkerset.x-k8s.io/v1", "LeaderWorkerSet"): Kind(
        (_LEADERS, _WORKERS), "leaderworkerset.sigs.k8s.io/name"
    ),
    ("kubeflow.org/v2beta1", "MPIJob"): _kubeflow(
        "spec.mpiReplicaSpecs", "job-role", {"Launcher": 1, "Worker": 0}, "mpi-operator"
    ),
    ("kubeflow.org/v1", "MPIJob"): _kubeflow(
        "spec.mpiReplicaSpecs", "replica-type", {"Launcher": 1, "Worker": 0}, "mpijob-controller"
    ),
    ("kubeflow.org/v1", "PyTorchJob"): _kubeflow(
        "spec.pytorchReplicaSpecs",
        "replica-type",
        {"Master": 1, "Worker": 1},
        "pytorchjob-controller",
    ),
    ("ray.io/v1", "RayCluster"): _ray("spec"),
    ("ray.io/v1", "RayJob"): _ray("spec.rayClusterSpec", _SUFFIX, "-xxxxx"),
    ("ray.io/v1", "RayCronJob"): _ray(
        "spec.jobTemplate.rayClusterSpec", rf"-\w+{_SUFFIX}", "-0-xxxxx"
    ),
    ("ray.io/v1", "RayService"): _ray("spec.rayClusterConfig", _SUFFIX, "-xxxxx"),
}
#: All versions of a kind have the same ``name_label``.
BY_NAME: Final = {name: kind for (_, name), kind in KINDS.items()}


def kind_of(item: Mapping[str, Any]) -> Kind | None:
    return KINDS.get((str(item.get("apiVersion")), str(item.get("kind"))))


@dataclass(frozen=True, slots=True)
class RoleSpec:
    """A role as a manifest has it: ``groups`` times ``size`` pods."""

    role: Role
    name: str
    template: Field
    groups: int
    size: int


def role_specs(workload: JSON, kind: Kind) -> Iterator[RoleSpec]:
    """Yields the roles that a manifest defines. Raises InvalidField if one is malformed."""
    for role in kind.roles:
        field = Field(workload).at(role.path)
        if field.value is None:
            continue
        entries = field.items() if role.name_field else [field]
        for entry in entries:
            template = _template(entry, role)
            name = role.name or entry.at(role.name_field).value
            if not name:
                raise InvalidField(entry.at(role.name_field).path, "is required")
            groups = entry.number("replicas", 1) if role.groups else 1
            yield RoleSpec(role, str(name), template, groups, role.count(entry))


def _template(entry: Field, role: Role) -> Field:
    candidates = [entry.at(path) for path in role.templates]
    template = next((field for field in candidates if field.value), candidates[-1])
    containers = template.at("spec.containers")
    if not containers.value:
        raise InvalidField(containers.path, "is required")
    return template


def parts(workload: JSON, kind: Kind) -> Iterator[JSON]:
    """Yields a workload for each set of equal pods. The templates must be valid."""
    specs = list(role_specs(workload, kind))
    # Groups become separate parts only if a rule between pods looks at one of their labels.
    selected = {key for spec in specs for key in selected_keys(spec.template.value)}
    may_split = sum(spec.groups for spec in specs) <= _GROUPS_MAX
    for spec in specs:
        groups = spec.role.groups
        if groups and spec.groups == 1:
            yield _part(workload, kind, spec, _group_labels(workload, spec, groups, 0))
        elif (
            groups and spec.groups and may_split and selected & {groups.index_label, *groups.labels}
        ):
            for index in range(spec.groups):
                part = _part(workload, kind, spec, _group_labels(workload, spec, groups, index))
                part["metadata"]["name"] += f"-{index}"
                part["spec"]["replicas"] = spec.size
                part[POD_LABELS][groups.index_label] = str(index)
                yield part
        else:
            yield _part(workload, kind, spec, {})


def _group_labels(workload: JSON, spec: RoleSpec, groups: Groups, index: int) -> dict[str, str]:
    group = groups.name.format(name=workload["metadata"]["name"], role=spec.name, index=index)
    key = hashlib.sha1(
        f"{namespace_of(workload)}/{group}".encode(), usedforsecurity=False
    ).hexdigest()
    labels = {label: value.format(group=group, key=key) for label, value in groups.labels.items()}
    return labels | {groups.index_label: str(index)}


def _part(workload: JSON, kind: Kind, spec: RoleSpec, group_labels: Mapping[str, str]) -> JSON:
    """Builds the part for one role, in the shape of a ReplicaSet."""
    name = workload["metadata"]["name"]
    role_labels = {key: value.format(role=spec.name) for key, value in spec.role.labels.items()}
    labels = {
        **spec.role.more_labels,
        **(spec.template.at("metadata.labels").value or {}),
        **role_labels,
        **group_labels,
        kind.name_label: name + kind.suffix,
    }
    patterns = {key: re.escape(value) for key, value in role_labels.items()}
    return {
        "kind": workload["kind"],
        "metadata": workload["metadata"] | {"name": f"{name}-{spec.name}"},
        "spec": {
            "replicas": spec.groups * spec.size,
            "selector": {"matchLabels": labels},
            "template": spec.template.value,
            "suspend": Field(workload).at(kind.suspend).value,
        },
        POD_LABELS: {**_name_pattern(kind, name), **patterns, **spec.role.label_patterns},
    }


def _name_pattern(kind: Kind, name: str) -> dict[str, str]:
    return {kind.name_label: re.escape(name) + kind.suffix_pattern}


def known_by_labels(kind: str, namespace: str, name: str) -> JSON:
    """Returns a workload to which the pods of all roles belong, without reading the object."""
    metadata = {"namespace": namespace, "name": name}
    patterns = _name_pattern(BY_NAME[kind], name)
    return {"kind": kind, "metadata": metadata, "spec": {}, POD_LABELS: patterns}


def workload_of(pod: JSON) -> tuple[str, str, str] | None:
    """Returns namespace, label and value by which a pod belongs to a custom workload."""
    labels = labels_of(pod)
    for kind in BY_NAME.values():
        if kind.name_label in labels:
            return namespace_of(pod), kind.name_label, labels[kind.name_label]
    return None


def has_pod(part: JSON, labels: Mapping[str, str]) -> bool:
    """Returns whether a pod with these labels belongs to the part."""
    patterns = part[POD_LABELS].items()
    return all(re.fullmatch(pattern, labels.get(key, "")) for key, pattern in patterns)
