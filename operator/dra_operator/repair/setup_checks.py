"""Finds mistakes in the setup of a policy, so that no pod is evicted for a futile repair."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from dra_core import times
from dra_core.control import repair_pods
from dra_core.control.repair import Job
from dra_core.control.repair_progress import Repair
from dra_core.control.repair_states import Phase
from dra_core.errors import ApiError, InvalidValue
from dra_core.model.devices import DeviceId
from dra_core.wire import JSON
from dra_operator.repair import jobs
from dra_operator.repair.dependencies import Dependencies
from dra_operator.repair.observed import Observed
from dra_operator.repair.pausing import Pauses
from dra_operator.repair.restarts import Restarts

#: Seconds for which a check holds: of the setup, and of a card that no claim can get.
_RECHECK: Final = 10.0
_RECHECK_CARD: Final = 60.0
_EXAMPLE: Final = Repair(
    device=DeviceId._make(("driver", "pool", "device")),
    node="node",
    fault="",
    name="check",
    phase=Phase.REPAIRING,
    since=times.FIRST,
)


@dataclass(frozen=True, slots=True)
class _Result:
    #: A monotonic time.
    valid_until: float
    problem: str


class SetupChecks:
    """Serves one generation of a policy. Methods raise ApiError."""

    def __init__(self, dependencies: Dependencies) -> None:
        self._dependencies = dependencies
        self._client = dependencies.client
        self._pods: _Result | None = None
        self._cards: dict[DeviceId, _Result] = {}

    def refusal(self, observed: Observed, restarts: Restarts) -> str:
        """Returns why no repair can start. A dry run is to show that before a card has failed."""
        problem = ""
        if observed.spec.replaces_driver_pod:
            named = [item.driver for item in observed.spec.selectors]
            problem = restarts.missing_setting([*named, *observed.fleet.first_nodes()])
        if not problem:
            now = self._dependencies.clock.monotonic()
            if self._pods is None or now >= self._pods.valid_until:
                self._pods = _Result(now + _RECHECK, self._check_pods(observed, restarts))
            problem = self._pods.problem
        return f"no new repair starts: {problem}" if problem else ""

    def warnings(self, observed: Observed, restarts: Restarts) -> Iterator[str]:
        """Yields what a restart or a pause would meet on the first node of each driver."""
        if not observed.spec.replaces_driver_pod:
            return
        for driver, node in observed.fleet.first_nodes().items():
            try:
                restarts.driver_pod(driver, node)
            except InvalidValue as error:
                yield f"the driver {driver} could not be restarted: {error}"
                continue
            if observed.spec.pause_clients:
                yield from Pauses(self._dependencies, observed, restarts).warnings(driver, node)

    def known_problem(self, device: DeviceId) -> str:
        """Returns a recent answer of :meth:`why_futile`, without a request."""
        known = self._cards.get(device)
        if known and self._dependencies.clock.monotonic() < known.valid_until:
            return known.problem
        return ""

    def why_futile(self, observed: Observed, restarts: Restarts, repair: Repair) -> str:
        """Returns why the repair could not run its pods, restart the driver or test, or ""."""
        now = self._dependencies.clock.monotonic()
        if known := self.known_problem(repair.device):
            return known
        self._cards = {key: item for key, item in self._cards.items() if now < item.valid_until}
        if observed.spec.replaces_driver_pod:
            try:
                restarts.driver_pod(repair.device.driver, repair.node)
            except InvalidValue as error:
                self._cards[repair.device] = _Result(now + _RECHECK, str(error))
                return str(error)
        test = observed.spec.test
        if test and test.device_class and (why := jobs.why_untestable(self._client, test, repair)):
            self._cards[repair.device] = _Result(now + _RECHECK_CARD, why)
            return why
        if observed.spec.dry_run:
            return ""
        # Pods are about to be evicted, so a good result of some seconds ago is not enough.
        if not (self._pods and self._pods.problem):
            self._pods = _Result(now + _RECHECK, self._check_pods(observed, restarts))
        return self._pods.problem

    def _check_pods(self, observed: Observed, restarts: Restarts) -> str:
        spec = observed.spec
        field = "repair.template"
        try:
            if spec.repair:
                self._client.create_pod(self._example(observed, spec.repair), dry_run=True)
            field = "test.template"
            if spec.test:
                self._client.create_pod(self._example(observed, spec.test), dry_run=True)
            field = "pauseClients"
            if spec.repair and spec.pause_clients:
                pauses = Pauses(self._dependencies, observed, restarts)
                pauses.check_pods(_EXAMPLE, spec.repair, self._example(observed, spec.repair))
        except (ApiError, InvalidValue) as error:
            if isinstance(error, ApiError) and error.retryable:
                raise
            return f"spec.{field}: {error}"
        name = spec.test.device_class if spec.test else ""
        if name and not self._client.device_class(name):
            return (
                f"spec.test.deviceClassName: there is no DeviceClass {name!r}; "
                "see kubectl get deviceclasses"
            )
        return ""

    def _example(self, observed: Observed, job: Job) -> JSON:
        template = self._client.template(job.template)
        return repair_pods.pod(template, job, observed.policy.name, _EXAMPLE, {})
