"""Places pods in a snapshot of a cluster, one after the other, as the scheduler would."""

from __future__ import annotations

import bisect
import itertools
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from dra_core import wire
from dra_core.allocation.allocator.results import allocation_of
from dra_core.allocation.explaining.explanation import slow_search
from dra_core.allocation.placement.neighbours import follows_others
from dra_core.allocation.placement.node_resources import with_statuses
from dra_core.allocation.placement.nodes import check_node, offered, requests, shortages
from dra_core.allocation.placement.places import COMPARED, Attempt, Result
from dra_core.allocation.reasons import (
    Aborted,
    AllocatorFailed,
    Code,
    Finding,
    SearchStopped,
    Unschedulable,
)
from dra_core.cluster import workloads
from dra_core.cluster.pod_claims import pod_claims
from dra_core.cluster.progress import explain_pod
from dra_core.cluster.snapshot import ClusterSnapshot, namespace_of
from dra_core.model.claims import Claim
from dra_core.model.devices import DeviceId
from dra_core.model.taints import DeviceTaint
from dra_core.pools.taints import tolerates
from dra_core.wire import JSON, tables
from dra_core.wire.pods import generated_claims, has_ended, is_deleting

#: Further replicas are counted up to this number.
ROOM_MAX: Final = 1000


@dataclass(frozen=True, slots=True)
class Placed:
    """A pod on its node. ``claims`` has the allocation of each claim."""

    pod: JSON
    claims: dict[str, JSON]

    @property
    def node(self) -> str:
        return str(self.pod["spec"]["nodeName"])


@dataclass(slots=True)
class Outcome:
    """What becomes of a workload or pod. ``room`` is how many more replicas would fit.

    ``reasons`` says why the next replica does not fit, and has warnings.
    """

    workload: JSON
    wanted: int
    placed: list[Placed] = field(default_factory=list)
    room: int | None = None
    reasons: list[Finding] = field(default_factory=list)
    #: Whether it is a running pod that loses its node or device.
    displaced: bool = False

    @property
    def fits(self) -> bool:
        return len(self.placed) >= self.wanted


def is_recreated(pod: JSON) -> bool:
    return any(owner.get("controller") for owner in pod["metadata"].get("ownerReferences") or [])


class Simulation:
    """Changes ``cluster``: it then has the placed pods and their claims."""

    def __init__(self, cluster: ClusterSnapshot) -> None:
        self.cluster = cluster
        self._numbers = itertools.count(1)

    def run(self, wanted: Sequence[JSON], displaced: Sequence[JSON] = ()) -> list[Outcome]:
        """Places the pods that :meth:`evict` has returned, and the replicas of each workload.

        Displaced pods come first, except those that no controller would recreate.
        """
        found = [self._place(pod, displaced=True) for pod in displaced if is_recreated(pod)]
        found += map(self._place, wanted)
        for outcome in found:
            if outcome.fits and outcome.workload["kind"] not in ("Pod", "DaemonSet"):
                outcome.room = self._room(outcome)
        return found + [self._place(p, displaced=True) for p in displaced if not is_recreated(p)]

    def _place(self, workload: JSON, *, displaced: bool = False) -> Outcome:
        pod, each_node = workloads.new_pod(workload), workload["kind"] == "DaemonSet"
        wanted = _count_nodes(pod, self.cluster) if each_node else workloads.replicas(workload)
        series = _Replicas(self, pod, each_node=each_node)
        outcome = Outcome(workload, wanted, displaced=displaced)
        single = workload["kind"] == "Pod"
        outcome.placed += itertools.islice(series.placed(numbered=not single), wanted)
        if not outcome.fits:
            outcome.reasons += _why_not(pod, outcome.placed if each_node else (), self.cluster)
        if all(reason.code is not Code.SLOW_SEARCH for reason in outcome.reasons):
            outcome.reasons += slow_search(Result(hard=series.hard))
        return outcome

    def _room(self, outcome: Outcome) -> int:
        series = _Replicas(self, workloads.new_pod(outcome.workload), each_node=False)
        before = dict(self.cluster.objects.get("ResourceClaim", {}))
        more = list(itertools.islice(series.placed(numbered=True, first=outcome.wanted), ROOM_MAX))
        for item in more:
            self.cluster.change("DELETED", item.pod)
        for key, claim in list(self.cluster.objects.get("ResourceClaim", {}).items()):
            if claim is not before.get(key):
                self.cluster.change(
                    "MODIFIED" if key in before else "DELETED", before.get(key, claim)
                )
        return len(more)

    def bind(self, pod: JSON, name: str, attempt: Attempt, allocated: Sequence[Claim]) -> Placed:
        """Adds the pod to the snapshot, and its claims with their devices."""
        namespace, uid = namespace_of(pod), self.new_uid()
        if self.cluster.find("Pod", namespace, name):
            name = f"{name} {uid}"
        claims: dict[str, JSON] = {}
        for claim in (*allocated, *attempt.claims):
            allocation = claim.allocation or allocation_of(
                claim, attempt.answer.choices, attempt.node, self.new_uid
            )
            claims[claim.metadata.name] = tables.ALLOCATION.write(allocation)
            stored = self.cluster.find("ResourceClaim", namespace, claim.metadata.name) or {
                "kind": "ResourceClaim",
                "metadata": {"namespace": namespace, "name": f"{uid}-{len(claims)}"},
            }
            users = (stored.get("status") or {}).get("reservedFor") or []
            status = (stored.get("status") or {}) | {
                "allocation": claims[claim.metadata.name],
                "reservedFor": [*users, {"resource": "pods", "name": name, "uid": uid}],
            }
            self.cluster.change("MODIFIED", stored | {"status": status})
        bound = {
            "kind": "Pod",
            "metadata": pod["metadata"] | {"name": name, "uid": uid},
            "spec": pod["spec"] | {"nodeName": attempt.node},
        }
        bound = with_statuses(bound, attempt.statuses)
        self.cluster.change("ADDED", bound)
        return Placed(bound, claims)

    def new_uid(self) -> str:
        return f"00000000-0000-4000-8000-{next(self._numbers):012d}"

    def pods_using(
        self, devices: Collection[DeviceId], taint: DeviceTaint | None = None
    ) -> list[JSON]:
        """Leaves out the pods whose claims tolerate the taint."""
        found: dict[tuple[str, str], JSON] = {}
        for device in sorted(devices):
            for key in self.cluster.devices.claims(device):
                namespace, _, name = key.partition("/")
                status = self.cluster.objects["ResourceClaim"][namespace, name]["status"]
                results = tables.ALLOCATION.read(status["allocation"], key).devices.results
                own = (t for item in results if item.device_id == device for t in item.tolerations)
                if taint and any(tolerates(toleration, taint) for toleration in own):
                    continue
                for user in status.get("reservedFor") or []:
                    pod = self.cluster.find("Pod", namespace, user["name"])
                    if pod and user.get("resource") == "pods" and not has_ended(pod):
                        found[namespace, user["name"]] = pod
        return list(found.values())

    def evict(self, pods: Iterable[JSON]) -> list[JSON]:
        """Removes pods and frees their claims. Returns each as its controller would recreate it."""
        evicted = {(namespace_of(pod), pod["metadata"]["name"]): pod for pod in pods}
        for key, claim in list(self.cluster.objects.get("ResourceClaim", {}).items()):
            users = (claim.get("status") or {}).get("reservedFor") or []
            others = [user for user in users if (key[0], user["name"]) not in evicted]
            if others != users:
                status = claim["status"] | {"reservedFor": others} if others else {}
                self.cluster.change("MODIFIED", claim | {"status": status})
        for pod in evicted.values():
            self.cluster.change("DELETED", pod)
        alive = (pod for pod in evicted.values() if not is_deleting(pod))
        return [self._recreated(pod) for pod in alive]

    def _recreated(self, pod: JSON) -> JSON:
        """If the template of a claim is unknown, the new pod uses the old claim."""
        statuses = generated_claims(pod)
        made = {item["name"]: item.get("resourceClaimName") for item in statuses}
        entries = [
            entry
            if not made.get(entry["name"])
            or self.cluster.find(
                "ResourceClaimTemplate",
                namespace_of(pod),
                entry.get("resourceClaimTemplateName", ""),
            )
            else {"name": entry["name"], "resourceClaimName": made[entry["name"]]}
            for entry in pod["spec"].get("resourceClaims") or []
        ]
        spec = {name: value for name, value in pod["spec"].items() if name != "nodeName"}
        return {
            "kind": "Pod",
            "metadata": pod["metadata"],
            "spec": spec | {"resourceClaims": entries},
        }

    def remove_devices(self, unwanted: Collection[DeviceId]) -> list[JSON]:
        """Takes devices out of their slices. Returns what :meth:`evict` does for their pods."""
        displaced = self.evict(self.pods_using(unwanted))
        published = {pool.id for pool in self.cluster.devices.pools()}
        for pool in published & {device[:2] for device in unwanted}:
            for item in self.cluster.devices.slices(pool):
                kept = tuple(
                    d for d in item.spec.devices if DeviceId(*pool, d.name) not in unwanted
                )
                smaller = replace(item, spec=replace(item.spec, devices=kept))
                self.cluster.change("MODIFIED", wire.write(smaller))
        return displaced

    def remove_node(self, name: str) -> list[JSON]:
        """Removes a node and its pods. Returns what :meth:`evict` does for those with devices."""
        pods = [pod for pod in self.cluster.fleet().pods if pod["spec"]["nodeName"] == name]
        displaced = [
            pod
            for pod in self.evict(pods)
            if workloads.uses_devices(pod)
            and all(o["kind"] != "DaemonSet" for o in pod["metadata"].get("ownerReferences") or [])
        ]
        self.cluster.change("DELETED", {"kind": "Node", "metadata": {"name": name}})
        for pool in self.cluster.devices.pools():
            for item in self.cluster.devices.slices(pool.id):
                if item.spec.node_name == name:
                    self.cluster.change("DELETED", wire.write(item))
        return displaced


def _count_nodes(pod: JSON, cluster: ClusterSnapshot) -> int:
    """Returns on how many nodes a DaemonSet wants a pod."""
    fleet, count = cluster.fleet(), 0
    for node in fleet.nodes.values():
        try:
            if fleet.known:
                check_node(pod, node, Counter(), needs=Counter())
        except Unschedulable:
            continue
        count += 1
    return count


def _why_not(pod: JSON, apart: Sequence[Placed], cluster: ClusterSnapshot) -> list[Finding]:
    """Explains the next replica, which must not share a node with the pods in ``apart``."""
    spec = {name: value for name, value in pod["spec"].items() if name != "schedulingGates"}
    if apart:
        others = [{"key": "metadata.name", "operator": "NotIn", "values": [p.node]} for p in apart]
        required = {"nodeSelectorTerms": [{"matchFields": others}]}
        spec["affinity"] = {
            "nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}
        }
    found = explain_pod(pod | {"spec": spec}, cluster, planned=True)
    return [item for item in found.details if item.code not in (Code.FITS, Code.SCHEDULER)]


class _Replicas:
    """Places equal pods. What was found for a node holds until a pod changes it."""

    def __init__(self, simulation: Simulation, pod: JSON, *, each_node: bool) -> None:
        self._simulation, self._cluster, self._pod = simulation, simulation.cluster, pod
        self._each_node = each_node
        self._own: Counter[str] = Counter()
        self._needs = requests(pod)
        self._full: set[str] = set()
        self._stopped = 0
        self.hard: list[Attempt] = []
        self._read()

    def _read(self) -> None:
        self._claims = pod_claims(self._pod, self._cluster, planned=True)
        self._places = self._claims.places(self._cluster)
        self._attempts: dict[str, Attempt] = {}
        self._loads = {name: self._load(name) for name in self._places.nodes}
        self._order = sorted(self._loads.values())

    def _load(self, name: str) -> tuple[int, float, int, str]:
        """Like the scheduler, prefers nodes with few replicas and much free cpu and memory."""
        node = self._places.nodes[name]
        used = self._places.fleet.used_on(node)
        share = sum(used[r] / (offered(node, r) or 1) for r in ("cpu", "memory"))
        return self._own[name], round(share, 2), used["pods"], name

    def placed(self, *, numbered: bool, first: int = 0) -> Iterator[Placed]:
        name = self._pod["metadata"]["name"]
        for number in itertools.count(first + 1):
            try:
                attempt = self._best()
            except Aborted:
                return
            if attempt is None:
                return
            own = f"{name} (replica {number})" if numbered else name
            yield self._simulation.bind(self._pod, own, attempt, self._claims.allocated)
            self._after(attempt)

    def _best(self) -> Attempt | None:
        bound = self._pod["spec"].get("nodeName")
        if self._claims.obstacles or (bound and self._claims.waiting):
            return None
        names = (load[-1] for load in self._order if bound in (None, "", load[-1]))
        fitting = itertools.islice(filter(None, map(self._attempt, names)), COMPARED)
        return min(fitting, key=lambda attempt: attempt.rank, default=None)

    def _attempt(self, name: str) -> Attempt | None:
        if name not in self._attempts and name not in self._full and self._stopped < 3:
            try:
                found = self._places.attempt(self._claims.waiting, self._places.nodes[name])
            except Aborted:
                raise
            except AllocatorFailed as error:
                self._stopped += isinstance(error, SearchStopped)
                self._full.add(name)
                return None
            if found.answer.hard and len(self.hard) < 3:
                self.hard.append(found)
            if found.fits:
                self._attempts[name] = found
            else:
                self._full.add(name)
        return self._attempts.get(name)

    def _after(self, attempt: Attempt) -> None:
        name, places = attempt.node, self._places
        self._own[name] += 1
        if self._each_node:
            self._full.add(name)
        entries = self._pod["spec"].get("resourceClaims") or []
        if follows_others(self._pod) or any("resourceClaimName" in entry for entry in entries):
            self._read()
            return
        del self._attempts[name]
        if any(not device.slice.node_name for _, device in attempt.answer.choices):
            self._attempts.clear()
        node = places.nodes[name]
        lacking = shortages(self._needs, node, places.fleet.used_on(node), places.backed)
        del self._order[bisect.bisect_left(self._order, self._loads[name])]
        if name not in self._full and not (places.fleet.known and next(lacking, None)):
            self._loads[name] = self._load(name)
            bisect.insort(self._order, self._loads[name])
