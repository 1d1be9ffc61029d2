"""Checks a policy's setup, so that no pod is evicted for a repair that could not run.

Only new repairs need these checks. All pods here are created as dry runs.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Final

from dra_core import times
from dra_core.errors import ApiError, InvalidValue
from dra_core.model.devices import DeviceId
from dra_core.repair import device_repair, repair_pods
from dra_core.repair.repair_pods import Role
from dra_core.repair.repair_policy import Job
from dra_core.repair.repair_progress import Cause, Repair
from dra_core.repair.repair_states import Phase
from dra_core.wire import JSON
from dra_operator.repair import actions, pausing, pod_creation
from dra_operator.repair.dependencies import Dependencies
from dra_operator.repair.faults import Target
from dra_operator.repair.history import History
from dra_operator.repair.observed import Inspection, Observed, Setup
from dra_operator.repair.observer import Reads

#: Seconds for which the results of the checks are cached.
_RECHECK: Final = 10.0
#: A placeholder repair, from which the pods for the dry runs are built.
_EXAMPLE: Final = Repair(
    device=DeviceId._make(("driver", "pool", "device")),
    node="node",
    fault=Cause(),
    name="check",
    phase=Phase.REPAIRING,
    since=times.FIRST,
)


class SetupChecks:
    """Runs the checks for one policy, and caches their results briefly. Methods raise ApiError."""

    def __init__(self, dependencies: Dependencies, history: History) -> None:
        self._client = dependencies.client
        self._clock = dependencies.clock
        self._history = history
        #: The UID and generation of the policy that the following results are for.
        self._version = ("", 0)
        self._valid_until = float("-inf")
        self._pods_problem = ""
        #: Identifies the step that last tried the pods: each step has its own ``Reads``.
        self._tried_in: Reads | None = None
        #: Only failed inspections are cached, since a new repair must store a fresh boot ID.
        self._inspections: dict[Target, Inspection] = {}
        #: The past of each card that waits for approval, which only a repair would change.
        self._recalled: dict[Target, Inspection] = {}

    def with_setup(self, observed: Observed, reads: Reads) -> Observed:
        """Adds the result of the policy-wide checks to the snapshot.

        They also run without a fault, so that a dry run shows a mistake before a card has failed.
        """
        if observed.spec.replaces_driver_pod:
            drivers = [item.driver for item in observed.spec.selectors]
            drivers += observed.fleet.first_nodes()
            if problem := observed.settings.why_not_restartable(drivers):
                return _refused(observed, problem)
        version = observed.policy.uid, observed.policy.generation
        if version != self._version or self._clock.monotonic() >= self._valid_until:
            self._try_pods(observed, reads)
            self._inspections.clear()
            self._version = version
            self._valid_until = self._clock.monotonic() + _RECHECK
        if self._pods_problem:
            return _refused(observed, self._pods_problem)
        setup = Setup(warnings=list(_warnings(observed, reads)))
        return replace(observed, setup=setup, inspections=dict(self._inspections))

    def with_inspections(
        self, observed: Observed, reads: Reads, targets: Iterable[Target]
    ) -> Observed:
        """Adds each target's history, boot ID and obstacle to a repair, if any, to the snapshot."""
        inspections = dict(observed.inspections)
        for target in targets:
            repair = target.new_repair(_EXAMPLE.name, Cause(), observed.now)
            problem = _why_futile(observed, reads, repair) if target.runs_pods else ""
            inspections[target] = replace(self._past(observed, reads, target), problem=problem)
            if problem:
                self._inspections[target] = inspections[target]
        # Pods are about to be evicted, so a good result of some seconds ago is not enough.
        if not observed.spec.dry_run and self._tried_in is not reads:
            self._try_pods(observed, reads)
        if self._pods_problem:
            return _refused(observed, self._pods_problem)
        return replace(observed, inspections=inspections)

    def with_recalled(
        self, observed: Observed, reads: Reads, targets: Iterable[Target]
    ) -> Observed:
        """Adds the past of cards that wait for approval. It is read once, since they wait long."""
        recalled = dict(observed.recalled)
        for target in targets:
            known = self._recalled.get(target)
            is_outdated = (
                known is not None
                and observed.spec.follows_boots
                and known.boot_id != reads.recent_node(target.node).boot_id
            )
            if known is None or is_outdated:
                known = self._recalled[target] = self._past(observed, reads, target)
            recalled[target] = known
        return replace(observed, recalled=recalled)

    def forget_others(self, recalled: Mapping[Target, Inspection]) -> None:
        """Forget the past of all cards but these, which still wait for approval."""
        self._recalled = dict(recalled)

    def _past(self, observed: Observed, reads: Reads, target: Target) -> Inspection:
        repair = target.new_repair(_EXAMPLE.name, Cause(), observed.now)
        past = self._history.of_card(device_repair.spec_of(observed.policy.name, repair))
        return Inspection(reads.node(target.node).boot_id, past, "", reads.node_past(target.node))

    def _try_pods(self, observed: Observed, reads: Reads) -> None:
        self._pods_problem = self._why_refused(observed, reads) or self._why_no_class(observed)
        self._tried_in = reads

    def _why_refused(self, observed: Observed, reads: Reads) -> str:
        """Returns why one of the policy's pods cannot be created, or ""."""
        spec = observed.spec
        # `field` names the part of the spec that is being checked, for the message.
        field = "repair.template"
        try:
            if spec.repair:
                actions.try_pod(self._client, _example(observed, reads, spec.repair))
            field = "test.template"
            if spec.test:
                actions.try_pod(self._client, _example(observed, reads, spec.test))
            field = "pauseClients"
            if spec.repair and spec.pause_clients:
                for body in _pods_of_pause(observed, reads, spec.repair):
                    actions.try_pod(self._client, body)
        except (ApiError, InvalidValue) as error:
            if isinstance(error, ApiError) and error.retryable:
                raise
            return f"spec.{field}: {error}"
        return ""

    def _why_no_class(self, observed: Observed) -> str:
        name = observed.spec.test.device_class if observed.spec.test else ""
        if not name or self._client.device_class(name):
            return ""
        return (
            f"spec.test.deviceClassName: there is no DeviceClass {name!r}; "
            "see kubectl get deviceclasses"
        )


def _refused(observed: Observed, problem: str) -> Observed:
    return replace(observed, setup=Setup(f"no new repair starts: {problem}"))


def _example(observed: Observed, reads: Reads, job: Job) -> JSON:
    return repair_pods.pod(reads.template(job.template), job, observed.policy.name, _EXAMPLE, {})


def _pods_of_pause(observed: Observed, reads: Reads, job: Job) -> Iterator[JSON]:
    pauses = pausing.Pauses(observed, _EXAMPLE)
    for role in (Role.GATE, Role.HOLDER):
        yield pauses.sleeper(reads.template(job.template), job, role)
    reset = _example(observed, reads, job)
    pauses.adapt_reset(reset)
    yield reset


def _warnings(observed: Observed, reads: Reads) -> Iterator[str]:
    """Yields the problems that a restart or a pause would have on one node of each driver."""
    is_busy = any(r.is_out and r.phase is not Phase.FAILED for r in observed.policy.repairs)
    if is_busy or not observed.spec.replaces_driver_pod:
        return
    for driver, node in observed.fleet.first_nodes().items():
        on_node = reads.node_pods(node)
        try:
            on_node.driver_pod(driver, observed.settings)
        except InvalidValue as error:
            yield f"the driver {driver} could not be restarted: {error}"
            continue
        if not observed.spec.pause_clients:
            continue
        clients = observed.settings.clients_of(driver)
        if why := pausing.why_stranded(driver, clients, on_node):
            yield f"no pause could begin on node {node}: {why}"
        for name in clients[:-1]:  # the last is the driver, which was checked above
            if not on_node.of(name):
                yield f"the client {name} has no pod on node {node}; check --client-daemonset"


def _why_futile(observed: Observed, reads: Reads, repair: Repair) -> str:
    """Returns why the repair could not restart the driver or claim the card for its test, or ""."""
    if observed.spec.replaces_driver_pod:
        try:
            reads.node_pods(repair.node).driver_pod(repair.device.driver, observed.settings)
        except InvalidValue as error:
            return str(error)
    test = observed.spec.test
    if test and test.device_class:
        return pod_creation.why_untestable(
            observed, test, observed.card_of(repair), reads.device_classes()
        )
    return ""
