"""Tells what becomes of workloads in a snapshot of a cluster, also without a node or device."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from dra_core import wire
from dra_core.allocation.placement.feasible_nodes import COMPARED
from dra_core.cluster import terminating
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.errors import counted
from dra_core.model.devices import DeviceId
from dra_core.model.taints import DeviceTaint, Effect
from dra_core.pending import omissions
from dra_core.pools.taints import tolerates
from dra_core.simulation import compute_domains
from dra_core.simulation.applying import Application
from dra_core.simulation.outcomes import Outcome, Wanted, combined
from dra_core.wire import JSON, model_codecs
from dra_core.wire.pods import has_ended, is_deleting, node_of
from dra_core.workloads import admission, competing_pods, evictions, quotas, revisions, workloads
from dra_core.workloads.replicas import place
from dra_core.workloads.tie_breaks import LIKELY, OTHERS, Chances

#: Further replicas are counted up to this number.
ROOM_MAX: Final = 1000
#: A workload with more pods is not simulated.
REPLICAS_MAX: Final = 100_000
#: The runs with other chances together look at about so many nodes and pods.
_WORK: Final = 400_000


def is_recreated(pod: JSON) -> bool:
    return any(owner.get("controller") for owner in pod["metadata"].get("ownerReferences") or [])


class Simulation:
    """Changes ``cluster``: it then has the placed pods and their claims."""

    def __init__(self, cluster: ClusterSnapshot) -> None:
        self.cluster = cluster
        #: What a user would have to do, beside evicting pods, for the answer to hold.
        self.assumptions: set[str] = set()
        quotas.note_unseen_use(cluster)

    def replace(self, item: Wanted) -> int:
        """Removes the pods that are in the way of a workload which no controller updates.

        Returns how many of them ran. Call it for all workloads before :meth:`run`.
        """
        if item.obstacles:
            return 0
        if item.parts:
            return sum(map(self.replace, item.parts))
        kind = item.workload["kind"]
        replaced = []
        others = []
        for pod in workloads.pods_of(item.workload, self.cluster):
            if terminating.is_overdue(pod, self.cluster):
                continue
            runs = node_of(pod) and not admission.is_manifest(pod)
            if is_deleting(pod) or (kind == "Pod" and not runs):
                others.append(pod)
            elif kind not in revisions.UPDATED and revisions.revision(pod) not in item.up_to_date:
                replaced.append(pod)
        evictions.evict([*replaced, *others], self.cluster, for_good=True)
        return len(list(filter(node_of, replaced)))

    def run(self, wanted: Sequence[Wanted], displaced: Sequence[JSON] = ()) -> list[Outcome]:
        """Places the pods that :meth:`evict` has returned, and the replicas of each workload.

        Displaced pods come first, except those that no controller would recreate.
        """
        valid = [item for item in wanted if not item.obstacles]
        owners = [part.workload for item in valid for part in item.pod_sets]
        again = [
            Wanted(pod, is_displaced=True)
            for pod in displaced
            if not any(workloads.belongs(pod, owner) for owner in owners)
        ]
        recreated = [item for item in again if is_recreated(item.workload)]
        copies = [item for item in again if not is_recreated(item.workload)]
        outcomes = iter(self._apply_with_doubts([*recreated, *valid]))
        found = [
            _skipped(item) if item.obstacles else next(outcomes) for item in (*recreated, *wanted)
        ]
        for outcome in found:
            kind = outcome.workload["kind"]
            if outcome.fits and kind in workloads.KINDS and kind != "DaemonSet":
                outcome.room = self._room(outcome)
        compute_domains.add_caveats(found, self.cluster)
        return found + self._apply(copies, LIKELY)

    def _apply_with_doubts(self, items: Sequence[Wanted]) -> list[Outcome]:
        """Adds a caveat to each outcome that would be another one with other chances."""
        alternatives = {}
        for chances in self._other_chances(items):
            with self.cluster.trial():
                alternatives[chances] = self._apply(items, chances)
        found = self._apply(items, LIKELY)
        for index, outcome in enumerate(found):
            for chances, others in alternatives.items():
                if _verdict(others[index]) != _verdict(outcome):
                    text = f"{chances.text}; it may also be that {_verdict(others[index])}"
                    outcome.caveats.append(omissions.omission(chances.topic, text))
                    break
        return found

    def _other_chances(self, items: Sequence[Wanted]) -> Sequence[Chances]:
        """How many equal pods fit does not depend on their order, so a new workload needs none."""
        parts = [part for item in items for part in item.pod_sets]
        applications = [Application(part, self.cluster, LIKELY) for part in parts]
        active = [item for item in applications if not item.is_at_rest]
        fleet = self.cluster.fleet()
        has_rivals = len(fleet.nodes) <= COMPARED and competing_pods.waiting(self.cluster)
        if not active or not (active[1:] or active[0].depends_on_nodes or has_rivals):
            return ()
        steps = sum(item.outcome.wanted if item.is_update else 1 for item in active)
        work = steps * (len(fleet.nodes) + len(fleet.pods))
        return OTHERS[: max(3, _WORK // (work or 1))]

    def _apply(self, items: Sequence[Wanted], chances: Chances) -> list[Outcome]:
        if not items:
            return []
        applications = [
            role for item in items for role in Application.of_roles(item, self.cluster, chances)
        ]
        removed = [pod for item in applications for pod in item.scale_down()]
        competing_pods.schedule(self.cluster, removed, chances=chances)
        for item in reversed(applications) if chances.is_reversed else applications:
            item.start()
        for item in applications:
            item.follow()
        outcomes = (item.finish() for item in applications)
        return [combined(item, [next(outcomes) for _ in item.pod_sets]) for item in items]

    def _room(self, outcome: Outcome) -> int:
        admitted = admission.admit(workloads.new_pod(outcome.workload), self.cluster)
        if admitted.refusals:
            return 0
        with self.cluster.trial():
            more = place(admitted.pod, ROOM_MAX, self.cluster, first=outcome.wanted, chances=None)
        return len(more)

    def pods_using(
        self, devices: Collection[DeviceId], taint: DeviceTaint | None = None
    ) -> list[JSON]:
        """Leaves out the pods whose claims tolerate the taint."""
        found: dict[tuple[str, str], JSON] = {}
        for device in sorted(devices):
            for key in self.cluster.devices.claims(device):
                namespace, _, name = key.partition("/")
                status = self.cluster.objects["ResourceClaim"][namespace, name]["status"]
                results = model_codecs.ALLOCATION.read(status["allocation"], key).devices.results
                own = (t for item in results if item.device_id == device for t in item.tolerations)
                if taint and any(tolerates(toleration, taint) for toleration in own):
                    continue
                for user in self.cluster.pods_of_claim(key):
                    pod = self.cluster.find("Pod", namespace, user)
                    if pod and not has_ended(pod):
                        found[namespace, user] = pod
        return list(found.values())

    def evict(self, pods: Iterable[JSON]) -> list[JSON]:
        """Removes pods and frees their claims. Returns each as its controller would recreate it."""
        pods = list(pods)
        self.assumptions.update(evictions.assumptions(pods, self.cluster))
        return evictions.evict(pods, self.cluster)

    def enforce_rule(self, name: str) -> list[JSON]:
        """Returns what :meth:`evict` does for the pods that a DeviceTaintRule evicts."""
        rules = self.cluster.devices.rules
        taint = rules.by_key[name].spec.taint
        if taint.known_effect is not Effect.NO_EXECUTE:
            return []
        tainted = [d for d in self.cluster.devices.allocated() if name in rules.selecting(d)]
        return self.evict(self.pods_using(tainted, taint))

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


def _stated(workload: JSON) -> int:
    """Returns the number of replicas of a manifest that may be invalid."""
    spec = workload.get("spec")
    count = spec.get("replicas", spec.get("parallelism")) if isinstance(spec, Mapping) else None
    return count if isinstance(count, int) else 1


def _skipped(item: Wanted) -> Outcome:
    wanted = _stated(item.workload)
    exists = item.stored is not None
    return Outcome(item.workload, wanted, reasons=[*item.obstacles], is_skipped=True, exists=exists)


def _verdict(outcome: Outcome) -> str:
    if outcome.hangs:
        return f"its update would hang at {counted(len(outcome.placed), 'new pod')}"
    return f"{len(outcome.placed)} of {counted(outcome.wanted, 'pod')} would run"
