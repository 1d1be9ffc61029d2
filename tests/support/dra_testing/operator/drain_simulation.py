"""The operator's drain of one maintenance with a fake API server, in simulated time."""

from __future__ import annotations

import contextlib
import copy
from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any, cast
from unittest.mock import Mock

from dra_core import wire
from dra_core.control.maintenance import Maintenance
from dra_core.errors import ApiConflict, ApiNotFound, ApiUnavailable
from dra_core.model.reduced import ClaimInUse, Pod, PodClaim
from dra_core.model.taints import DeviceTaintRule
from dra_core.names import PodUID
from dra_core.wire import JSON, reduced
from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.confirmations import Confirmations
from dra_operator.cache.store import Store
from dra_operator.maintenance.controller import MaintenanceController
from dra_operator.maintenance.dependencies import Dependencies
from dra_operator.process.interfaces import EvictionRefused
from dra_operator.process.resources import CLAIMS, MAINTENANCES, PODS, RULES, SLICES
from dra_operator.process.work_queue import WorkQueue
from dra_testing.objects import builders

T0 = datetime(2026, 1, 1, tzinfo=UTC)
V1, DRIVER = "resource.k8s.io/v1", "gpu.example.com"
NAMED = ("gpu-0", "gpu-1", "gpu-2")


class Crash(BaseException):
    pass


class Server:
    """The API server with one maintenance, one budget for all pods, and the clock."""

    def __init__(self, limit: int, deadline: int) -> None:
        self.limit, self.deadline = limit, T0 + timedelta(seconds=deadline)
        metadata = {"name": "m", "uid": "uid", "generation": 1, "resourceVersion": "1"}
        # The expression could select any device, and does select those that are not named.
        items = [{"device": name} for name in NAMED]
        items.append({"node": "node", "expression": f"!device.attributes['{DRIVER}'].named"})
        self.returned: set[str] = set()
        spec = {"devices": items, "maxTerminating": limit, "dryRun": False}
        self.data: JSON | None = {
            "metadata": metadata | {"creationTimestamp": T0.isoformat()},
            "spec": spec | {"deadline": self.deadline.isoformat()},
        }
        self.seconds = self.allowed = 0
        self.devices: list[str] = []
        self.pods: dict[str, Pod] = {}
        self.claims: dict[str, ClaimInUse] = {}
        self.claim_objects = {}
        self.rules: dict[str, DeviceTaintRule] = {}
        #: What happens to the next requests.
        self.faults: list[str] = []
        self.violations: list[str] = []
        self.failed_at = float("-inf")

    def now(self) -> datetime:
        return T0 + timedelta(seconds=self.seconds)

    def monotonic(self) -> float:
        return self.seconds

    @contextlib.contextmanager
    def _request(self) -> Iterator[None]:
        fault = self.faults.pop(0) if self.faults else ""
        if fault:
            self.failed_at = self.seconds
        if fault == "refused":
            raise ApiUnavailable(fault)
        yield
        if fault == "budget used by others":
            self.allowed = 0
        elif fault:
            raise Crash if fault == "crash" else ApiUnavailable(fault)

    @property
    def maintenance(self) -> Maintenance | None:
        return Maintenance.read(self.data) if self.data else None

    def read_maintenance(self, name: str) -> JSON:
        with self._request():
            if self.data is None:
                raise ApiNotFound(name)
            return self.data

    def write_status(self, old: Maintenance, status: JSON) -> Maintenance:
        with self._request():
            if old != self.maintenance:
                raise ApiConflict("changed")
            if status["phase"] == "Done" and self.claims.keys() - self.returned:
                self.violations.append(f"Done, though there are the claims {sorted(self.claims)}")
            self.data = self.data | {"status": status}
            return self.maintenance

    def read_page(self, plural, _token):
        with self._request():
            if plural == RULES:
                items = [wire.write(item) for item in self.rules.values()]
            else:
                items = [self.claim_objects[name] for name in self.claims]
            return {"apiVersion": V1, "metadata": {}, "items": items}

    def slice(self) -> JSON:
        devices = [builders.device(name, {"named": name in NAMED}) for name in self.devices]
        return builders.resource_slice("node", *devices, driver=DRIVER, name="s", uid="s")

    def create_rule(self, data: JSON) -> None:
        with self._request():
            name = data["metadata"]["name"]
            data["metadata"] |= {"uid": name, "creationTimestamp": self.now().isoformat()}
            assert [owner["uid"] for owner in data["metadata"]["ownerReferences"]] == ["uid"]
            self.rules.setdefault(name, reduced.rule({"apiVersion": V1, **data}))
            if data["spec"]["taint"]["effect"] == "NoExecute" and self.now() < self.deadline:
                self.violations.append("NoExecute before the deadline")

    def delete_rule(self, name: str) -> None:
        with self._request():
            self.rules.pop(name, None)

    def tainted(self, effect: str) -> set[str | None]:
        specs = (item.spec for item in self.rules.values() if item.spec.taint.effect == effect)
        return {spec.selector.device for spec in specs if spec.selector}

    def budgets(self, _namespace: str) -> list[JSON]:
        with self._request():
            status = {"disruptionsAllowed": self.allowed}
            return [{"metadata": {"name": "all"}, "spec": {"selector": {}}, "status": status}]

    def labelled_pods(self, *_: str) -> list[JSON]:
        with self._request():
            status = {"conditions": [{"type": "Ready", "status": "True"}]}
            return [{"metadata": {"uid": uid}, "status": status} for uid in self.pods]

    def evict(self, pod: Pod, *, dry_run: bool = False) -> None:
        with self._request():
            if pod.uid not in self.pods:
                raise ApiNotFound(pod.name)
            if self.pods[pod.uid].deleting:
                return
            if not self.allowed:
                raise EvictionRefused("The disruption budget web needs 3 healthy pods")
            if dry_run:
                return
            self.allowed -= 1
            self.pods[pod.uid] = replace(pod, deleting=True)
            if pod.claims[0].name in self.returned:
                self.violations.append(f"{pod} was evicted from a device that has returned")
            if pod.claims[0].name not in self.tainted("NoSchedule"):
                self.violations.append(f"{pod} was evicted from a device without a taint")
            if self.maintenance and pod.uid not in self.maintenance.status.get("evicting", ()):
                self.violations.append(f"a new leader would not know that {pod} was evicted")
            if sum(other.deleting for other in self.drained_pods()) > self.limit:
                self.violations.append(f"more than {self.limit} pods terminate")

    def drained_pods(self) -> list[Pod]:
        return [pod for pod in self.pods.values() if pod.claims[0].name not in self.returned]

    def remove_item(self, name: str) -> None:
        self.returned.add(name)
        self.data = copy.deepcopy(self.data)
        self.data["spec"]["devices"].remove({"device": name})
        self.data["metadata"]["generation"] += 1

    def add_device(self, pods: int, priority: int) -> None:
        """With a claim of the same name, which its pods share."""
        name = f"gpu-{len(self.devices)}"
        self.devices.append(name)
        uids = [PodUID(f"{name}-{number}") for number in range(pods)]
        for uid in uids:
            self.pods[uid] = Pod("ns", uid, uid, (PodClaim(name),), "node", priority, self.now())
        result = builders.result(DRIVER, "node", name)
        status = builders.allocated(result, pods={uid: uid for uid in uids})
        metadata = {"namespace": "ns", "name": name, "uid": name}
        claim = {"apiVersion": V1, "kind": "ResourceClaim", "metadata": metadata, "status": status}
        self.claim_objects[name] = claim
        self.claims[name] = reduced.claim(claim)

    def remove_pods(self, pods: Sequence[Pod]) -> None:
        self.pods = {uid: pod for uid, pod in self.pods.items() if pod not in pods}
        used = {pod.claims[0].name for pod in self.pods.values()}
        self.claims = {name: claim for name, claim in self.claims.items() if name in used}


class Operator:
    def __init__(self, server: Server) -> None:
        self.server = server
        self.cache, self.errors = ClusterCache(server.now), Mock()
        self.events = Mock()
        self.known = server.data
        self.is_leader = True
        self.unwatched: dict[str, str] = {}
        self.missing_rights = ""
        self.keeps_budgets = False
        self.restart()

    def restart(self) -> None:
        """The other replica takes over. Its cache is just as outdated."""
        server = cast("Any", self.server)
        self.store = Store(self.cache, self.errors)
        confirmations = Confirmations(server.read_page, self.store, server, lambda _: None)
        self.controller = MaintenanceController(
            Dependencies(
                server,
                server,
                self.store,
                lambda: self.unwatched,
                self.events,
                self.errors,
                server,
                lambda: self.is_leader,
                confirmations,
                lambda: self.missing_rights,
                lambda: self.keeps_budgets,
            ),
            WorkQueue(server, self.errors),
        )
        self.store.handle(MAINTENANCES, None, self.known)

    def run(self, seconds: int, *, watching: bool = True) -> None:
        for _ in range(seconds):
            self.server.seconds += 1
            if watching:
                self.sync()
            try:
                self.controller.run_due()
            except Crash:
                self.restart()
        assert not self.server.violations, self.server.violations
        assert not self.errors.unexpected_errors_total.mock_calls

    def sync(self, *plurals: str) -> None:
        """As after an expired watch: only the present version of what has changed arrives."""
        server = self.server
        objects = {PODS: server.pods, CLAIMS: server.claims, RULES: server.rules}
        for plural in plurals or (*objects, SLICES, MAINTENANCES):
            if plural in objects:
                self.store.remove(plural, self.cache.uids(plural) - set(objects[plural]))
                for uid, item in objects[plural].items():
                    if self.cache.find(plural, uid) != item:
                        self.store.update(item)
            elif plural == SLICES:
                if self.cache.find(SLICES, "s") != reduced.resource_slice(server.slice()):
                    self.store.handle(SLICES, None, server.slice())
            elif server.data not in (None, self.known):
                self.known = server.data
                self.store.handle(MAINTENANCES, None, self.known)
