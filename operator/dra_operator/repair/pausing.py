"""Takes a card's clients off its node for a reset, and lets them back.

:mod:`dra_core.control.pauses` has the pods that keep them off. The pause is stored first, and ends
when its repair leaves the pod of the phase Repairing, for whatever reason.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from datetime import datetime
from typing import Final

from dra_core import times
from dra_core.control import pauses, repair_pods, repair_steps
from dra_core.control.maintenance import TAINT_KEY
from dra_core.control.pauses import pods_of
from dra_core.control.repair import Job
from dra_core.control.repair_pods import Role
from dra_core.control.repair_progress import Pause, Repair
from dra_core.control.repair_states import Phase, Reason
from dra_core.control.repair_steps import Wait
from dra_core.errors import counted
from dra_core.model.claims import AllocationResult
from dra_core.model.taints import DeviceTaint, Effect
from dra_core.pools.taints import tolerates
from dra_core.quantity import Quantity
from dra_core.wire import JSON
from dra_core.wire.metadata import created_at, label_of
from dra_core.wire.pods import claim_names, has_ended, is_deleting, phase_of
from dra_operator.cache.cluster import ClusterCache
from dra_operator.repair import pod_results
from dra_operator.repair.card_state import CardState
from dra_operator.repair.dependencies import Dependencies
from dra_operator.repair.observed import Observed
from dra_operator.repair.restarts import Restarts, is_ready

#: Seconds after its time limit and grace period at which a reset counts as hanging.
_HANGS_AFTER: Final = 30


class Pauses:
    """Serves one step of one policy. Methods raise ApiError and InvalidValue."""

    def __init__(self, dependencies: Dependencies, observed: Observed, restarts: Restarts) -> None:
        self._dependencies = dependencies
        self._client = dependencies.client
        self._observed = observed
        self._spec = observed.spec
        self._now = observed.now
        self._restarts = restarts

    # -- the beginning

    def establish(self, card: CardState, job: Job) -> Repair | Wait | None:
        """For an empty card. Returns None once no client is on the node, and none can come."""
        repair = card.repair
        on_node = self._client.pods_on_node(repair.node)
        if repair.pause is None:
            return self._begin(repair, on_node)
        # The driver can add a taint until it has stopped.
        uncordoned = self._restarts.cordon_neighbours(card)
        if wait := self._keep_off(repair, job, on_node):
            return wait
        driver = repair.pause.clients[-1]
        others = [name for name in self._clients(repair) if name != driver]
        # The driver is the last, since it unprepares the claims of the others.
        return self._evict(others, on_node) or uncordoned or self._evict([driver], on_node)

    def _begin(self, repair: Repair, on_node: list[JSON]) -> Repair | Wait:
        if wait := self._restarts.running_pod(repair, tuple(Role)):
            return wait
        driver_pod = self._restarts.driver_pod(repair.device.driver, repair.node)
        clients = [name for name in self._clients(repair) if pods_of(name, on_node)]
        why = self._why_stranded(repair.device.driver, clients, on_node)
        if why := why or self._why_no_room(repair.node, on_node, 2):
            return Wait(f"the pause cannot begin: {why}", reason=Reason.PAUSE_FAILED)
        pause = Pause(self._now, tuple(clients))
        paused = replace(repair, pause=pause, message="the pause begins", waiting_since=None)
        return self._restarts.lock_node(paused, driver_pod)

    def _keep_off(self, repair: Repair, job: Job, on_node: list[JSON]) -> Wait | None:
        """The slots for the critical holder are counted once the gate keeps rivals from them."""
        for role, slots in ((Role.GATE, 2), (Role.HOLDER, 1)):
            name = repair.name_for(role)
            pod = self._observed.pods.get(name)
            if pod is None:
                if why := self._why_no_room(repair.node, on_node, slots):
                    return Wait(why)
                body = self._sleeper(repair, job, role)
                self._check(body)
                pod = self._restarts.create_pod(body)
            if phase_of(pod) != "Running":
                return Wait(f"pod {name} {pod_results.describe(pod)}")
        return None

    def _sleeper(self, repair: Repair, job: Job, role: Role) -> JSON:
        template = self._client.template(job.template)
        policy = self._observed.policy.name
        seconds = pauses.hold_seconds(self._spec, job)
        if role is Role.HOLDER:
            return pauses.holder(template, policy, repair, seconds, self._clients(repair))
        priority_class = self._dependencies.pause_priority_class
        return pauses.gate(template, policy, repair, seconds, priority_class)

    def _evict(self, daemon_sets: Iterable[str], on_node: list[JSON]) -> Wait | None:
        wait = None
        for daemon_set in daemon_sets:
            for pod in pods_of(daemon_set, on_node):
                if not is_deleting(pod):
                    self._client.evict_pod(pod)
                wait = Wait(f"the pod of the client {daemon_set} is terminating")
        return wait

    def adapt_reset(self, repair: Repair, body: JSON) -> None:
        priority_class = self._dependencies.pause_priority_class
        pauses.adapt_reset(body, repair.node, self._clients(repair), priority_class)
        self._check(body)

    def _check(self, body: JSON) -> None:
        pauses.check_harmless(self._client.create_pod(body, dry_run=True))

    def _clients(self, repair: Repair) -> list[str]:
        """The settings can change during a pause."""
        stored = repair.pause.clients if repair.pause else ()
        return list(dict.fromkeys([*self._dependencies.clients_of(repair.device.driver), *stored]))

    # -- checks

    def check_pods(self, example: Repair, job: Job, reset: JSON) -> None:
        """Raises if a pod of a pause would be refused, or could cost a neighbour."""
        self._check(self._sleeper(example, job, Role.GATE))
        self._check(self._sleeper(example, job, Role.HOLDER))
        self.adapt_reset(example, reset)

    def warnings(self, driver: str, node: str) -> Iterator[str]:
        """Yields what a pause on this node would meet, so that a dry run shows it."""
        on_node = self._client.pods_on_node(node)
        clients = self._dependencies.clients_of(driver)
        if why := self._why_stranded(driver, clients, on_node):
            yield f"no pause could begin on node {node}: {why}"
        for name in clients[:-1]:
            if not pods_of(name, on_node):
                yield f"the client {name} has no pod on node {node}; check --client-daemonset"

    def _why_stranded(self, driver: str, clients: Iterable[str], on_node: list[JSON]) -> str:
        """Returns why the claim of a client could not be allocated again, or ""."""
        pods = [pod for client in clients for pod in pods_of(client, on_node)]
        with self._dependencies.cache() as cache:
            for pod in pods:
                namespace = pod["metadata"]["namespace"]
                for name in claim_names(pod).values():
                    claim = cache.find_claim(namespace, name)
                    if claim is None:
                        return f"the client's claim {namespace}/{name} is not known yet"
                    for taint in _untolerated(claim.results, driver, cache):
                        return (
                            f"the client {namespace}/{pod['metadata']['name']} could not start "
                            f"again, since its claim does not tolerate the taint {taint}; give its "
                            "claims tolerations, and restart it once"
                        )
        return ""

    def _why_no_room(self, name: str, on_node: list[JSON], slots: int) -> str:
        node = self._client.node(name)
        if node is None or not label_of(node, pauses.TOPOLOGY_KEY):
            return f"node {name} has no label {pauses.TOPOLOGY_KEY}, by which pods are kept off"
        allowed = Quantity.parse(node["status"].get("allocatable", {}).get("pods", "0")).value()
        used = sum(not has_ended(pod) for pod in on_node)
        if used + slots <= allowed:
            return ""
        return f"node {name} runs {used} of {allowed} pods; it needs {counted(slots, 'spare slot')}"

    def why_missed(self, repair: Repair) -> str:
        """Returns why the reset must not start in this pause any more, or ""."""
        if repair.pause is None:
            return ""
        limit = pauses.stop_seconds(self._spec)
        if self._now >= times.add_seconds(repair.pause.since, limit):
            return f"the clients were not paused within {limit} s: {repair.message}"
        for role in (Role.GATE, Role.HOLDER):
            name = repair.name_for(role)
            pod = self._observed.pods.get(name)
            if pod and is_deleting(pod):
                return f"pod {name} was deleted"
            if pod and has_ended(pod):
                return f"pod {name} {pod_results.describe(pod)}"
        return ""

    # -- the end

    def fail(self, repair: Repair, why: str) -> Repair:
        return repair_steps.retry(repair, self._spec, why, self._now, Reason.PAUSE_FAILED)

    def wind_down(self, repair: Repair) -> Repair:
        """For a repair that a dry run stops: its clients come back, unless the reset runs."""
        repair = replace(repair, waiting_since=None)
        if repair.pause is None:
            return repair
        if repair.pause.ended_at:
            return self.resume(repair)
        pod = self._observed.pods.get(repair.pod_name)
        return repair if pod and not has_ended(pod) else repair.with_pause_ended(self._now)

    def resume(self, repair: Repair) -> Repair:
        """Lets the clients back, and then all others. The pause stays until they are ready."""
        pause = repair.pause
        if pause is None or pause.ended_at is None:
            return repair
        self._delete(repair, Role.HOLDER)
        on_node = self._client.pods_on_node(repair.node)
        pods = {name: pods_of(name, on_node) for name in pause.clients}
        waited = (self._now - pause.ended_at).total_seconds()
        have_room = all(not all(map(is_deleting, found)) for found in pods.values())
        if have_room or waited >= min(pauses.RETURN_SECONDS, self._spec.wait_timeout):
            self._delete(repair, Role.GATE)
        unready = [name for name, found in pods.items() if not any(map(is_ready, found))]
        over = replace(repair, pause=None, driver_pod_uid="", clients_ready_at=self._now)
        has_timed_out = waited >= self._spec.wait_timeout
        if repair.phase is Phase.FAILED:
            return repair if unready and not has_timed_out else over
        if unready:
            text = f"the client {unready[-1]} has no ready pod on the node"
            if not has_timed_out:
                return replace(repair, message=text)
            why = f"after {self._spec.wait_timeout} s: {text}"
            return repair_steps.give_up(over, why, self._now, Reason.RESTART_FAILED)
        if repair.phase is Phase.RESTARTING:
            return repair_steps.after_restart(over, self._spec, self._now)
        return over

    def _delete(self, repair: Repair, role: Role) -> None:
        for name, pod in self._observed.pods.items():
            is_own = repair_pods.repair_of(pod) == repair.name
            if is_own and repair_pods.role_of(pod) == role and not is_deleting(pod):
                self._client.delete_pod(name)


def hanging_resets(pods: Mapping[str, JSON], now: datetime) -> Iterator[JSON]:
    """Yields the resets that the kubelet cannot end, and that keep the clients off their node."""
    for pod in pods.values():
        if repair_pods.role_of(pod) == Role.REPAIR and pauses.keeps_clients_off(pod):
            spec = pod["spec"]
            limit = spec["activeDeadlineSeconds"] + spec.get("terminationGracePeriodSeconds", 0)
            if now >= times.add_seconds(created_at(pod), limit + _HANGS_AFTER):
                yield pod


def _untolerated(
    results: Iterable[AllocationResult], driver: str, cache: ClusterCache
) -> Iterator[DeviceTaint]:
    for result in results:
        taints = [item.taint for item in cache.taints_of(result.device_id)]
        if result.admin_access and result.driver == driver:  # it would include a drained card
            taints.append(DeviceTaint(TAINT_KEY, Effect.NO_SCHEDULE.value))
        for taint in taints:
            is_tolerated = any(tolerates(item, taint) for item in result.tolerations)
            if taint.known_effect is not Effect.NONE and not is_tolerated:
                yield taint
