"""A cluster in memory for the repair controller, which notes what must never happen."""

import contextlib
import itertools
from datetime import UTC, datetime, timedelta
from unittest.mock import Mock

from dra_core import wire
from dra_core.control.maintenance import TAINT_KEY
from dra_core.errors import ApiConflict, ApiNotFound, ApiUnavailable
from dra_core.repair.repair_pods import role_of
from dra_core.wire import reduced
from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.confirmations import Confirmations
from dra_operator.cache.store import Store
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import CLAIMS, MAINTENANCES, PODS, POLICIES, RULES, SLICES
from dra_operator.process.work_queue import WorkQueue
from dra_operator.repair.controller import RepairController
from dra_operator.repair.dependencies import Dependencies, RepairSettings
from dra_testing.objects import builders
from dra_testing.plugins.safety_rules import new_violations
from dra_testing.repair.record_store import RecordStore, check, copied, schema_of

T0 = datetime(2026, 1, 1, tzinfo=UTC)
V1, DRIVER, KEY = "resource.k8s.io/v1", "gpu.example.com", "gpu.example.com/xid"
SPEC = {
    "when": {"taints": [{"key": KEY}], "unhealthy": True, "for": "2s"},
    "together": {"attributes": ["card"]},
    "repair": {"template": "fix", "timeout": "20s"},
    "test": {"template": "check", "timeout": "20s", "deviceClassName": "gpu"},
}


class Crash(BaseException):
    pass


class RepairSimulation(RecordStore):
    """Has ``cards`` of two devices each, on one node; ``gpu-3-0`` and ``gpu-3-1`` are card 3."""

    namespace = "repair"

    def __init__(self, cards, **spec):
        self.seconds, self._numbers = 0, itertools.count(1)
        self.devices = [f"gpu-{card}-{part}" for card in range(cards) for part in range(2)]
        self.published = True
        #: The value of the driver's taint, and when it was added.
        self.tainted = {}
        #: Devices with a workload, and whether its status says Unhealthy, or with which message.
        self.users = {}
        self.policy = {
            "metadata": {"name": "p", "uid": "p", "generation": 1, "resourceVersion": "1"},
            "spec": {name: value for name, value in (SPEC | spec).items() if value is not None},
        }
        self.templates = {"fix", "check"}
        self.drains, self.jobs, self.claims, self.rules = {}, {}, {}, {}
        #: By name of a maintenance: what its pods have done, such as "check Succeeded".
        self.done = {}
        self.created, self.returned, self.faults = [], [], []
        self.violations = new_violations()
        self.most_out, self.evicted = 0, set()
        self.records = {}
        self.has_policy = True
        self.other_policies = []
        #: The resources whose watch delivers nothing for now.
        self.lagging = set()
        self.is_leading = True
        self.events = Mock()
        self.restart()

    # -- the operator

    def restart(self):
        self.metrics = Metrics()
        self.store = Store(ClusterCache(self.now), self.metrics)
        self._stored = {}
        self._undelivered = {}
        self.queue = WorkQueue(self, self.metrics)
        self.confirmations = Confirmations(self.read_page, self.store, self, lambda _: None)
        self._start_controllers()
        self.sync()
        self.catch_up()

    def _start_controllers(self):
        settings = self.settings()
        dependencies = Dependencies(
            client=self,
            store=self.store,
            confirmations=self.confirmations,
            prometheus=settings.pop("prometheus", None),
            settings=RepairSettings(self.namespace, **settings),
            obstacle=str,
            events=self.events,
            metrics=self.metrics,
            clock=self,
            may_write=lambda: self.is_leading,
        )
        self.controller = RepairController(dependencies, self.queue)

    def settings(self):
        return {}

    def step(self, controller=None):
        try:
            (controller or self.controller).run_due()
        except Crash:
            self.restart()
        assert not self.metrics.unexpected_errors_total.collect()[0].samples

    def run(self, seconds, job=lambda _: "Succeeded"):
        """Everything works. ``job`` returns how a pod ends, or None."""
        for _ in range(seconds):
            self.seconds += 1
            self.drain()
            for name, pod in list(self.jobs.items()):
                if "deletionTimestamp" in pod["metadata"] or pod["status"]["phase"] == "Running":
                    self.end_job(name, job(name))
            self.collect()
            self.sync()
            self.step()

    def sync(self):
        """The watches see the present objects, and deliver them unless they lag."""
        wanted = self._objects() | {(RULES, name): rule for name, rule in self.rules.items()}
        for name, item in self.drains.items():
            metadata = {"name": name, "uid": name} | item["metadata"]
            wanted[MAINTENANCES, metadata["uid"]] = item | {"metadata": metadata}
        wanted |= {(POLICIES, item["metadata"]["uid"]): item for item in self._policies()}
        for key in sorted(self._stored.keys() - wanted.keys()):
            self._undelivered.setdefault(key[0], []).append(("DELETED", self._stored.pop(key)))
        for key, item in wanted.items():
            if self._stored.get(key) != item:
                self._stored[key] = copied(item)
                self._undelivered.setdefault(key[0], []).append(("MODIFIED", self._stored[key]))
        self.catch_up(but=self.lagging)

    def catch_up(self, but=()):
        for plural in [plural for plural in self._undelivered if plural not in but]:
            for kind, item in self._undelivered.pop(plural):
                self.store.handle(plural, kind, item)

    def expire_watch(self, plural):
        """Its events are lost. A new list replaces what the store had."""
        self.sync()
        self._undelivered.pop(plural, None)
        self.lagging.discard(plural)
        listed = [item for key, item in self._stored.items() if key[0] == plural]
        for item in listed:
            self.store.handle(plural, None, item)
        existing = {item["metadata"]["uid"] for item in listed}
        self.store.remove(plural, sorted(self.store.uids(plural) - existing))

    def _policies(self):
        others = [
            item | {"metadata": item["metadata"] | {"name": f"other-{at}", "uid": f"other-{at}"}}
            for at, item in enumerate(self.other_policies)
        ]
        return [self.policy] * self.has_policy + others

    def _objects(self):
        wanted = {(SLICES, "s"): self._slice()} if self.published else {}
        for device, unhealthy in self.users.items():
            wanted |= workload(device, "node", device, unhealthy=unhealthy)
        return wanted

    @property
    def status(self):
        return self.policy.get("status", {})

    def phases(self):
        return {item["device"]: item["phase"] for item in self.status.get("repairs", ())}

    def change(self, **spec):
        self.policy["spec"] |= spec
        self.policy["metadata"]["generation"] += 1
        self.policy["metadata"]["resourceVersion"] = f"v{next(self._numbers)}"

    def delete_policy(self):
        self.has_policy = False
        self.policy.pop("status", None)

    def recreate_policy(self):
        self.delete_policy()
        self.has_policy = True
        self.policy["metadata"] |= {"uid": f"u{next(self._numbers)}", "generation": 0}
        self.change()

    # -- the rest of the cluster

    def now(self):
        return T0 + timedelta(seconds=self.seconds)

    def monotonic(self):
        return self.seconds

    def fail(self, device, value="79"):
        self.tainted.setdefault(device, (value, self.now().isoformat()))

    def schedule(self, device):
        out = {rule["spec"]["deviceSelector"]["device"] for rule in self.rules.values()}
        if device not in out and device not in self.tainted:
            self.users.setdefault(device, False)

    def drain(self, *, evict=True):
        for name, item in self.drains.items():
            for selector in item["spec"]["devices"]:
                uid = f"{name}-{selector['device']}"
                taint = builders.taint(TAINT_KEY, "NoSchedule", value=name)
                self.rules[uid] = builders.taint_rule(name, selector, taint, uid=uid)
            left = self.users.keys() & _names(item)
            phase = "Draining" if left else "Done"
            item["status"] = {"observedGeneration": 1, "phase": phase, "message": phase}
            if left and evict and item["spec"].get("evict", True):
                del self.users[min(left)]
                self.evicted.add(name)
            item["status"]["evicted"] = name in self.evicted
        self._count_out()

    def end_job(self, name, phase):
        pod = self.jobs[name]
        if "deletionTimestamp" in pod["metadata"]:
            del self.jobs[name]
        elif role_of(pod) == "probe":
            pod["status"] |= health_status(unhealthy=False)
        elif phase and pod["status"]["phase"] == "Running":
            pod["status"] = {"phase": phase}
            self.done[_owner(pod)].append(f"{pod['spec']['containers'][0]['name']} {phase}")

    def collect(self):
        """The garbage collector, and the controller of claims."""
        self.rules = {k: r for k, r in self.rules.items() if r["metadata"]["name"] in self.drains}
        self.jobs = {k: pod for k, pod in self.jobs.items() if _owner(pod) in self.drains}
        self.claims = {
            name: claim
            for name, claim in self.claims.items()
            if _owner(claim) in self.drains and (self._runs(name) or "deleted" not in claim)
        }

    def _runs(self, name):
        return name in self.jobs and self.jobs[name]["status"]["phase"] == "Running"

    def _count_out(self):
        names = self.drains.keys() | {rule["metadata"]["name"] for rule in self.rules.values()}
        self.most_out = max(self.most_out, len(names))

    def _slice(self):
        devices = [
            {
                "name": name,
                "attributes": {"card": {"string": name[:-2]}, "part": {"int": int(name[-1])}},
                "taints": [
                    {"key": KEY, "value": value, "effect": "NoSchedule", "timeAdded": time}
                    for value, time in filter(None, [self.tainted.get(name)])
                ],
            }
            for name in self.devices
        ]
        return builders.resource_slice("node", *devices, driver=DRIVER, name="s", uid="s")

    # -- the client of the controller

    @contextlib.contextmanager
    def _request(self):
        fault = self.faults.pop(0) if self.faults else ""
        if fault == "refused":
            raise ApiUnavailable(fault)
        yield
        if fault:
            raise Crash if fault == "crash" else ApiUnavailable(fault)

    def read_policy(self, name):
        """The other policies stand still, as if each of their steps failed."""
        with self._request():
            if name != "p" or not self.has_policy:
                raise ApiNotFound(name)
            return copied(self.policy)

    def read_page(self, plural, _token):
        with self._request():
            if plural == RULES:
                items = list(self.rules.values())
            else:
                items = [item for key, item in self._objects().items() if key[0] == plural]
            return {"apiVersion": V1, "metadata": {}, "items": items}

    def policies(self):
        with self._request():
            return copied(self._policies())

    def write_status(self, policy, status):
        with self._request():
            if policy.resource_version != self.policy["metadata"]["resourceVersion"]:
                raise ApiConflict("changed")
            check(status, schema_of("devicerepairpolicy")["status"])
            self.policy["status"] = copied(status)
            self.policy["metadata"]["resourceVersion"] = f"v{next(self._numbers)}"
            return status

    def slices(self, _driver="", node=None):
        with self._request():
            return [self._slice()] * (self.published and node != "")

    def maintenances(self):
        with self._request():
            return copied(self.drains)

    def pods(self):
        with self._request():
            return copied(self.jobs)

    def repair_claims(self):
        with self._request():
            return {name: reduced.claim(item) for name, item in self.claims.items()}

    def _create(self, objects, body):
        made = self._insert(objects, body)
        self.created.append(body)
        return made

    def _insert(self, objects, body):
        if body["metadata"]["name"] in objects:
            raise ApiConflict("exists")
        body["metadata"] |= {
            "uid": f"u{next(self._numbers)}",
            "generation": 1,
            "resourceVersion": "1",
            "creationTimestamp": self.now().isoformat(),
        }
        objects[body["metadata"]["name"]] = body
        return copied(body)

    def create_maintenance(self, body):
        with self._request():
            body["spec"]["dryRun"] = False
            made = self._create(self.drains, body)
            self.done[body["metadata"]["name"]] = []
            self._count_out()
            return made

    def pod(self, _namespace, name):
        with self._request():
            return self._objects().get((PODS, name))

    def node(self, name):
        with self._request():
            ready = {"type": "Ready", "status": "True"}
            return {"metadata": {"name": name}, "status": {"conditions": [ready]}}

    def delete_maintenance(self, name, version=""):
        with self._request():
            if name in self.drains:
                if version and (name in self.evicted or self.done[name]):
                    self.violations.append(f"{name} was called off too late")
                is_tested = version or self.done[name][-1:] == ["check Succeeded"]
                if "test" in self.policy["spec"] and not is_tested:
                    self.violations.append(f"{name} returned after {self.done[name]}")
                self.returned.append(self.drains.pop(name))

    def template(self, name):
        with self._request():
            if name not in self.templates:
                raise ApiNotFound(f"there is no PodTemplate {name!r}")
            return {"spec": {"containers": [{"name": name}]}}

    def device_class(self, name):
        return next((item for item in self.device_classes() if item.metadata.name == name), None)

    def device_classes(self):
        with self._request():
            return [wire.read(builders.device_class("gpu", DRIVER))]

    def create_pod(self, body, *, dry_run=False):
        with self._request():
            if dry_run:
                return body
            name, owner = body["metadata"]["name"], _owner(body)
            rules = {k for k, rule in self.rules.items() if rule["metadata"]["name"] == owner}
            if self.users.keys() & _names(self.drains[owner]) or len(rules) != 2:
                self.violations.append(f"{name} was started on a card that is in service")
            if any(self._runs(other) and _owner(pod) == owner for other, pod in self.jobs.items()):
                self.violations.append(f"{name} was started beside another pod")
            if any(other != name and _owner(c) == owner for other, c in self.claims.items()):
                self.violations.append(f"{name} was started while a test has the device")
            if role_of(body) != "probe":
                self.done[owner].append("started")
            return self._create(self.jobs, body | {"status": {"phase": "Running"}})

    def delete_pod(self, name):
        with self._request():
            if name in self.jobs:
                self.jobs[name]["metadata"]["deletionTimestamp"] = "now"

    def create_claim(self, body):
        with self._request(), contextlib.suppress(ApiConflict):
            self._create(self.claims, body)

    def delete_claim(self, name):
        with self._request():
            self.claims.get(name, {})["deleted"] = True


def _owner(item):
    return item["metadata"]["ownerReferences"][0]["name"]


def _names(maintenance):
    return {selector["device"] for selector in maintenance["spec"]["devices"]}


def health_status(*, unhealthy):
    """What the kubelet says of the device of a test."""
    health = {"resourceID": "a/b=c", "health": "Unhealthy" if unhealthy else "Healthy"}
    claim = {"name": "claim:tested-device", "resources": [health]}
    return {"containerStatuses": [{"allocatedResourcesStatus": [claim]}]}


def workload(name, node, device, *, unhealthy, driver=DRIVER):
    metadata = {"name": name, "namespace": "default", "uid": name}
    status = builders.allocated(builders.result(driver, node, device), pods={name: name})
    health = {"resourceID": "a/b=c", "health": "Unhealthy" if unhealthy else "Healthy"}
    health |= {"message": unhealthy} if isinstance(unhealthy, str) else {}
    container = {"allocatedResourcesStatus": [{"name": "claim:gpu", "resources": [health]}]}
    spec = {"nodeName": node, "resourceClaims": [{"name": "gpu", "resourceClaimName": name}]}
    claim = {"apiVersion": V1, "kind": "ResourceClaim", "metadata": metadata, "status": status}
    pod = {"metadata": metadata, "spec": spec, "status": {"containerStatuses": [container]}}
    return {(CLAIMS, name): claim, (PODS, name): pod}
