"""Profile host while devices come and go, gates and sets change, and drivers restart and overlap.

A device that is present never has the removed taint, no hardware is prepared for two exclusive
holders, the scheduler cannot give out more shares than are left,
and an idle driver lists no claims.
"""

import asyncio
import itertools
import json
import shutil
import tempfile
import threading
from collections import Counter
from pathlib import Path

import pytest
from hypothesis import Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule

from dra_core.errors import ApiNotFound
from dra_core.model.claims import ClaimReference
from dra_driver import api
from dra_driver.claims.claim_client import ClaimClient
from dra_driver.claims.controller import ClaimController
from dra_driver.claims.orphans import OrphanPolicy
from dra_driver.process import metrics
from dra_driver.process.event_recorder import EventRecorder
from dra_driver.profiles.host import HostProfile
from dra_driver.publishing.conflicts import PublisherConflicts
from dra_driver.publishing.discovery import Discovery
from dra_driver.publishing.publisher import Publisher
from dra_driver.publishing.retention import PublishedFile, Retention
from dra_driver.publishing.slice_client import Relisted
from dra_driver.publishing.slice_store import Scope
from dra_driver.publishing.usage import AllocationClient, DeviceUsage
from dra_testing.driver.publisher_in_memory import DRIVER, NODE, MemorySlices, copied
from dra_testing.host.host_tree import HostTree
from dra_testing.plugins.soak import FACTOR, cases

HARDWARE = ("a", "b")
hardware = st.sampled_from(HARDWARE)
pick = st.integers(0, 20)


class Slices(MemorySlices):
    """Like the API server, it keeps disabled fields in a slice that already has them."""

    sharing = taints = True

    def _without_dropped(self, body):
        stored, old = copied(body), json.dumps(self.items.get(body["metadata"]["name"]))
        for device in stored["spec"].get("devices", ()):
            if not self.sharing and "allowMultipleAllocations" not in old:
                device.pop("allowMultipleAllocations", None)
                for capacity in device.get("capacity", {}).values():
                    capacity.pop("requestPolicy", None)
            if not self.taints and '"taints"' not in old:
                device.pop("taints", None)
        return stored

    def dry_run(self, body):
        return super().dry_run(body | {"metadata": {"name": "dry-run"}})


class Claims:
    """The ResourceClaims of the API server."""

    def __init__(self):
        self.items, self.lists = {}, 0

    def get(self, path, _max_weight=None):
        return self.request("GET", path)

    def request(self, _method, path):
        name = path.rpartition("/")[2]
        if name not in self.items:
            raise ApiNotFound(f'resourceclaims "{name}" not found')
        return copied(self.items[name])

    def pages(self, _path):
        self.lists += 1
        yield {"items": copied(list(self.items.values()))}

    def results(self):
        return [c["status"]["allocation"]["devices"]["results"][0] for c in self.items.values()]


class Instance:
    """The parts of a driver process, without its threads and sockets."""

    def __init__(self, node):
        def clock():
            return node.now

        options = {"sets": node.sets, "dev": node.tree.dev, "sysfs": node.tree.sys, "cdi": "/none"}
        context = api.Context(DRIVER, NODE, node.folder, lambda: options)
        profile = HostProfile(context, node.tree.machine, watch=lambda *_: None)
        self.claims = ClaimController(
            DRIVER,
            profile,
            ClaimClient(node.claims),
            node.folder,
            node=NODE,
            cdi_directory=node.root / "cdi",
            timeout=30.0,
            orphans=OrphanPolicy(60.0, False),
            edits_changed=threading.Event(),
            others_run=lambda: len(node.instances) > 1,
            report=lambda *_: None,
            metrics=metrics.Metrics(),
        )
        self.claims.open()
        self.claims.start(lambda *_: None)
        self.discovery = Discovery(
            profile.pools, print, rescan=60, on_pools=self.claims.hardware.set_pools, clock=clock
        )
        events = EventRecorder(lambda *_: None, node.slices.owner, clock)
        usage = DeviceUsage(
            self.claims.prepared.results, AllocationClient(node.claims, DRIVER), clock
        )
        record = PublishedFile(node.folder / "published.json", DRIVER, NODE)
        self.publisher = Publisher(
            DRIVER,
            NODE,
            node.slices,
            Retention(DRIVER, usage, record, clock, self.claims.prepared.hardware),
            PublisherConflicts("identity", "host", "fix", events=events, clock=clock),
            events=events,
            metrics=metrics.Metrics(),
            changed_at=self.discovery.changed_at,
            holds_lock=lambda: node.instances[0] is self,
            clock=clock,
        )
        self._slices, self._seen = node.slices, None
        self.discover()

    def discover(self):
        self.publisher.handle(self.discovery.discover())

    def relist(self):
        for scope in Scope:
            self.publisher.handle(Relisted(scope, self._slices.list(scope).items))

    def step(self):
        if self._seen != self._slices.items:
            self.relist()
        self.claims.prepared.load()
        self.publisher.step()
        self._seen = None if self.publisher.standby else copied(self._slices.items)


class Node(RuleBasedStateMachine):
    def __init__(self):
        super().__init__()
        self.root = Path(tempfile.mkdtemp(prefix="host"))
        self.folder, self.sets = self.root / "plugin", self.root / "sets.yaml"
        self.tree = HostTree(self.root)
        self.slices, self.claims = Slices(), Claims()
        self.now, self.numbers = 1000.0, itertools.count(1)
        self.present, self.instances = set(), []
        #: Shares, and the name of the set, of each piece of hardware; the hardware of each claim.
        self.shares, self.names, self.wanted = {}, {name: name for name in HARDWARE}, {}
        self.prepared = set()

    def teardown(self):
        for instance in self.instances:
            instance.claims.stop(5.0)
        shutil.rmtree(self.root)

    @initialize(sharing=st.booleans(), taints=st.booleans(), shares=st.integers(1, 3))
    def install(self, sharing, taints, shares):
        self.slices.sharing, self.slices.taints = sharing, taints
        self.shares = {"a": 3, "b": shares}
        self.write_sets()
        for name in HARDWARE:
            self.plug(name)
        self.instances = [Instance(self)]
        self.run(0)
        for name in HARDWARE:
            self.start_pod(name)

    def write_sets(self):
        sets = {
            self.names[name]: {
                "nodes": [f"/dev/{name}"],
                "shares": self.shares[name],
                "unplugged": {"evictAfter": "0s"},
            }
            for name in HARDWARE
        }
        self.sets.write_text(json.dumps({"sets": sets}))

    def discover(self):
        for instance in self.instances:
            instance.discover()

    # -- the machine and the cluster

    @rule(name=hardware)
    def plug(self, name):
        if name in self.present:
            self.tree.unplug(name)
        else:
            self.tree.node(f"/devices/virtual/misc/{name}", name, 10, HARDWARE.index(name))
        self.present ^= {name}
        self.discover()

    @rule(name=hardware, shares=st.integers(1, 4), rename=st.sampled_from([False, False, True]))
    def configure(self, name, shares, rename):
        self.shares[name] = shares
        if rename:
            self.names[name] = f"{name}{next(self.numbers)}"
        self.write_sets()
        self.discover()

    @rule(taints=st.booleans(), noticed=st.booleans())
    def change_gates(self, taints, noticed):
        self.slices.sharing, self.slices.taints = not self.slices.sharing, taints
        for instance in self.instances if noticed else ():
            instance.relist()

    # -- the driver

    @rule(slices_deleted=st.booleans(), record_lost=st.sampled_from([False, False, False, True]))
    def restart(self, slices_deleted, record_lost):
        for instance in self.instances:
            instance.claims.stop(5.0)
        if slices_deleted:
            self.slices.items.clear()
        # With slices and record, it is lost which devices were allocated but are not prepared yet.
        if record_lost and self.claims.items.keys() <= self.prepared:
            (self.folder / "published.json").unlink(missing_ok=True)
        self.instances = []
        self.instances.append(Instance(self))

    @rule()
    def roll(self):
        """A rolling update begins or ends."""
        if len(self.instances) == 1:
            self.instances.append(Instance(self))
        else:
            self.instances.pop(0).claims.stop(5.0)

    @rule(seconds=st.sampled_from([0.0, 5.0, 600.0]))
    def run(self, seconds):
        self.now += seconds
        for _ in range(2):  # the second time, after the pause that follows a change
            self.now += 0.1
            for instance in self.instances:
                instance.step()
        assert self.instances[0].publisher.last_error == ""
        for device in self.devices():
            removed = [t for t in device.get("taints", ()) if t["key"] == f"{DRIVER}/removed"]
            assert not removed or device["name"][0] not in self.present, device

    # -- scheduler and kubelet

    def devices(self):
        return self.slices.devices(NODE) if self.slices.items else []

    def free(self, name):
        """What kube-scheduler would allocate, one result after the other."""
        sharing, used = self.slices.sharing, self.claims.results()
        dedicated = {r["device"] for r in used if not (sharing and "shareID" in r)}
        shares = Counter(r["device"] for r in used)
        for device in self.devices():
            tainted = self.slices.taints and device.get("taints")
            if device["name"][0] != name or tainted or device["name"] in dedicated:
                continue
            if sharing and device.get("allowMultipleAllocations"):
                left = int(device["capacity"]["shares"]["value"]) - shares[device["name"]]
                yield from [{"device": device["name"], "consumedCapacity": {"shares": "1"}}] * left
            else:
                yield {"device": device["name"]}

    @rule(name=hardware)
    def schedule(self, name):
        if result := next(self.free(name), None):
            uid = f"00000000-0000-4000-8000-{next(self.numbers):012}"
            share = {"shareID": uid} if "consumedCapacity" in result else {}
            results = [{"request": "r", "driver": DRIVER, "pool": NODE, **result, **share}]
            self.claims.items[uid] = {
                "metadata": {"namespace": "default", "name": uid, "uid": uid},
                "spec": {"devices": {}},
                "status": {"allocation": {"devices": {"results": results}}},
            }
            self.wanted[uid] = name, bool(share) or self.shares[name] > 1

    @rule(name=hardware)
    def start_pod(self, name):
        self.schedule(name)
        self.prepare(-1, -1)

    def call(self, method, uid, instance):
        claims = self.instances[instance % len(self.instances)].claims
        methods = {"prepare": claims.preparer.prepare, "unprepare": claims.unpreparer.unprepare}
        claim = ClaimReference("default", uid, uid)
        error = asyncio.run(methods[method]([claim], 30.0, lambda: True))[uid].error
        unplugged = self.wanted[uid][0] not in self.present and "not plugged in" in error
        held = any(other != uid and other in error for other in self.prepared)
        assert not error or unplugged or held, error
        return not error

    @precondition(lambda self: self.claims.items.keys() - self.prepared)
    @rule(claim=pick, instance=pick)
    def prepare(self, claim, instance):
        waiting = sorted(self.claims.items.keys() - self.prepared)
        if waiting and self.call("prepare", uid := waiting[claim % len(waiting)], instance):
            name, shared = self.wanted[uid]
            others = [other for other in self.prepared if self.wanted[other][0] == name]
            assert shared or self.shares[name] > 1 or not others, (uid, others)
            self.prepared.add(uid)

    @precondition(lambda self: self.claims.items.keys() | self.prepared)
    @rule(claim=pick, instance=pick, forced=st.sampled_from([False, False, True]))
    def delete_pod(self, claim, instance, forced):
        """After a forced deletion the claim is gone, but its containers still run."""
        known = sorted(self.claims.items.keys() | self.prepared)
        uid = known[claim % len(known)]
        if not forced:
            assert self.call("unprepare", uid, instance)
            self.prepared.discard(uid)
        self.claims.items.pop(uid, None)

    @rule()
    def settle(self):
        for seconds in (600.0, 5.0, 5.0, 5.0):
            self.run(seconds)
        lists = self.claims.lists
        self.run(600.0)
        self.run(5.0)
        assert self.claims.lists == lists, "an idle driver lists claims"
        holders = self.claims.items.keys() | self.prepared
        for name in self.present:
            users = [uid for uid in holders if self.wanted[uid][0] == name]
            free = len(list(self.free(name)))
            if not users:
                assert free == self.shares[name]
            elif self.slices.taints and self.shares[name] > 1:
                # The scheduler takes a claim that was deleted by force for gone.
                allocated = [uid for uid in users if uid in self.claims.items]
                assert free <= max(0, self.shares[name] - len(allocated)), self.devices()


TestNode = pytest.mark.slow(pytest.mark.soak(Node.TestCase))
TestNode.settings = settings(
    max_examples=cases(12, 60),
    stateful_step_count=30,
    deadline=None,
    database=None,
    derandomize=FACTOR == 1,
    phases=(Phase.generate,),
)
