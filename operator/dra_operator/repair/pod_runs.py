"""Runs the pod of the phase Repairing or Testing. Nothing else begins until it has ended."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from dra_core import times
from dra_core.control import repair_steps
from dra_core.control.repair import Job
from dra_core.control.repair_progress import Repair
from dra_core.control.repair_states import Phase
from dra_core.control.repair_steps import PodEnd, Wait
from dra_core.wire import JSON
from dra_core.wire.pods import has_ended, is_deleting, phase_of
from dra_operator.repair import jobs, pod_results
from dra_operator.repair.card_state import CardState
from dra_operator.repair.dependencies import Dependencies
from dra_operator.repair.observed import Observed
from dra_operator.repair.pausing import Pauses
from dra_operator.repair.restarts import Restarts

#: Seconds that the kubelet gets to end a pod at its time limit. That keeps its log.
_GRACE: Final = 10
#: Seconds for which a probe waits for an Unhealthy device, as long as repeated tests do.
_PROBE_SECONDS: Final = repair_steps.RETESTS * repair_steps.RETEST_PAUSE


class PodRun:
    """Serves one step of one repair. Methods raise ApiError and InvalidValue."""

    def __init__(
        self, dependencies: Dependencies, observed: Observed, restarts: Restarts, card: CardState
    ) -> None:
        self._client = dependencies.client
        self._cache = dependencies.cache
        self._policy = observed.policy.name
        self._spec = observed.spec
        self._now = observed.now
        self._restarts = restarts
        self._pauses = Pauses(dependencies, observed, restarts)
        self._card = card
        self._repair = card.repair
        self._is_test = card.repair.phase is Phase.TESTING
        self._name = card.repair.pod_name
        self._pod = observed.pods.get(self._name)

    @property
    def has_pod(self) -> bool:
        if self._repair.phase not in (Phase.REPAIRING, Phase.TESTING):
            return False
        return self._pod is not None or bool(self._repair.pod_uid)

    def needs_probe(self) -> bool:
        """Only a pod that has the card can show that a fault in the status of pods has gone."""
        job = self._probe_job
        if self._repair.is_healthy or not self._repair.from_pods or job is None:
            return False
        return not jobs.why_untestable(self._client, job, self._repair)

    @property
    def _probe_job(self) -> Job | None:
        """If no class has the driver's name, one is used that selects the card."""
        job = self._spec.test or self._spec.repair
        if job is None:
            return None
        return replace(job, device_class=job.device_class or self._repair.device.driver)

    @property
    def _job(self) -> Job | None:
        if self._repair.is_probing:
            return self._probe_job
        return self._spec.test if self._is_test else self._spec.repair

    def step(self) -> Repair | Wait:
        if not self._repair.pod_uid:
            return self._started(self._pod) if self._pod else self._start()
        if self._pod:
            followed = self._follow(self._pod)
            if followed != self._repair:
                return followed
            if not has_ended(self._pod):
                return self._await(self._pod)
        if self._is_test and not self._client.delete_claim(self._name):
            return Wait(f"claim {self._name} is being deleted{self._was_pending}")
        return repair_steps.after_pod(self._repair, self._spec, self._end(), self._now)

    def _start(self) -> Repair | Wait:
        repair = self._repair
        job = self._job
        if job is None:  # the policy was changed
            return repair.enter(Phase.DRAINING, self._now)
        if why := self._pauses.why_missed(repair):
            return self._pauses.fail(repair, why)
        if obstacle := self._obstacle(job):
            return obstacle
        needs_pause = repair.pause or (self._spec.pause_clients and not self._is_test)
        if needs_pause and (unfinished := self._pauses.establish(self._card, job)):
            return unfinished
        body = jobs.prepare(self._client, job, self._policy, repair)
        if body is None:
            return Wait("the slices of the card are changing")
        if needs_pause:
            self._pauses.adapt_reset(repair, body)
        return self._started(self._restarts.create_pod(body))

    def _obstacle(self, job: Job) -> Wait | None:
        repair = self._repair
        if wait := self._restarts.other_pause(repair) or self._restarts.in_progress(repair):
            return wait
        with self._cache() as cache:
            if wait := self._card.obstacle(cache, self._now):
                return wait
        if self._is_test and not self._card.own:
            return Wait("the driver does not publish the device", retry=True)
        if self._spec.by_card and not self._is_test and (others := self._card.uncertain):
            return Wait(
                f"no reset starts, since the driver does not say whether {min(others).device} is "
                "the same card; say what belongs together in spec.together"
            )
        # A claim without its pod, from before a restart, may ask for a name of that time.
        if job.device_class and not self._client.delete_claim(self._name):
            return Wait(f"claim {self._name} is being deleted")
        return None

    def _started(self, pod: JSON) -> Repair:
        uid = pod["metadata"]["uid"]
        now = self._now
        return replace(self._repair, pod_uid=uid, since=now, waiting_since=now, message="")

    def _follow(self, pod: JSON) -> Repair:
        repair = self._repair
        if not repair.rerun_reason and (why := self._rerun_reason(pod)):
            message = f"pod {self._name} does not count: {why}"
            return replace(repair, rerun_reason=why, message=message)
        fault = pod_results.reported_fault(pod, self._name)
        if fault is not None:
            is_healthy = not (fault or repair.rerun_reason)
            repair = replace(repair, unhealthy=fault, is_healthy=is_healthy)
        is_waiting = not (pod_results.has_started(pod) or is_deleting(pod))
        if is_waiting and not repair.waiting_since:  # after a dry run its time begins anew
            return replace(repair, since=self._now, waiting_since=self._now)
        return repair

    def _await(self, pod: JSON) -> Repair | Wait:
        repair = self._repair
        if is_deleting(pod):
            return Wait(f"pod {self._name} is terminating{self._was_pending}")
        is_over = self._is_late or repair.rerun_reason or self._has_probed
        if is_over:
            self._client.delete_pod(self._name)
        is_waiting = not (is_over or pod_results.has_started(pod))
        return replace(
            repair,
            message=f"pod {self._name} {pod_results.describe(pod)}",
            pending_reason=pod_results.pending_reason(pod),
            waiting_since=repair.waiting_since if is_waiting else None,
        )

    @property
    def _has_probed(self) -> bool:
        repair = self._repair
        if not repair.is_probing:
            return False
        if repair.unhealthy:
            return self._now >= times.add_seconds(repair.since, _PROBE_SECONDS)
        return repair.is_healthy

    @property
    def _time_limit(self) -> int:
        if self._pod:
            return int(self._pod["spec"].get("activeDeadlineSeconds", 0))
        return self._job.timeout if self._job else 0

    @property
    def _is_late(self) -> bool:
        return self._now >= times.add_seconds(self._repair.since, self._time_limit + _GRACE)

    @property
    def _was_pending(self) -> str:
        why = self._repair.pending_reason
        return f"; it was pending: {why}" if why and self._is_late else ""

    def _end(self) -> PodEnd:
        pod = self._pod
        if pod is None:
            gone = f"did not end within {self._time_limit} s" if self._is_late else "was deleted"
            return PodEnd(self._now, f"pod {self._name} {gone}{self._was_pending}")
        if phase_of(pod) == "Failed":
            failure = f"pod {self._name} {pod_results.describe(pod)}{self._was_pending}"
            return PodEnd(self._now, failure, pod_results.verdict_code(pod))
        # The clock of the node may be wrong.
        finished = max(pod_results.finished_at(pod) or self._now, self._repair.since)
        return PodEnd(min(finished, self._now))

    def _rerun_reason(self, pod: JSON) -> str:
        """Returns why a pod must not start after all, or why a test says nothing of the card."""
        card = self._card
        is_pending = not pod_results.has_started(pod)
        if (is_pending or self._is_test) and card.lost_names:
            return "the card has been renumbered or replaced"
        if is_pending and (why := self._why_not_start()):
            return why
        with self._cache() as cache:
            claim = cache.find_claim(self._client.namespace, self._name)
        if claim and (others := {result.device_id for result in claim.results} - card.devices):
            return f"its claim has {min(others)}, which is another card"
        return ""

    def _why_not_start(self) -> str:
        card = self._card
        own_claim = f"{self._client.namespace}/{self._name}"
        with self._cache() as cache:
            is_visible = not card.is_hidden_by_pause(cache)
            obstacle = card.other_holder(cache) or card.in_use(cache, self._now, but=own_claim)
        if is_visible and card.as_published().devices != self._repair.devices:
            return "the card has other devices now"
        return obstacle.text if obstacle else ""
