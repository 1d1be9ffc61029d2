"""A node on which everything goes wrong. The driver is real; this file is scheduler and kubelet.

The kubelet's calls run in the background, so that events meet them half done. The starts and ends
of pods go into the same file as the calls of the vendor's driver, which gives them one order.
"""

from __future__ import annotations

import itertools
import uuid
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass

import grpc

from dra_testing.api.fault_proxy import FaultProxy
from dra_testing.driver.kubelet import Claim
from dra_testing.driver.node_folders import VENDOR, VENDOR_PROGRAM, AllocatedDevice
from dra_testing.driver.prepared_claims import Node
from dra_testing.driver.slice_watcher import slices_of
from dra_testing.sample_drivers import faulty_driver
from testcluster.polling import slowdown

_EXCLUSIVE = ("plain-0", "plain-1", "plain-2", "plain-3")
_SHARES = 3


@dataclass(frozen=True)
class Mode:
    serialized: bool
    shared: bool
    skip: tuple[str, ...]
    #: Whether the driver calls ``edits_changed``.
    repeats: bool


@dataclass(eq=False)
class Workload:
    """One allocation of a claim, with its pods."""

    claim: Claim
    results: list[AllocatedDevice]
    number: int
    #: Whether the claim outlives its pods, unlike one from a template.
    is_named: bool
    is_allocated: bool = True
    is_running: bool = False
    #: "prepare" while a pod waits, "unprepare" once all have ended.
    needs: str = "prepare"
    #: What the kubelet believes. It forgets that when it restarts.
    is_prepared: bool = False
    #: What the kubelet has asked for, and the error to come.
    call: tuple[str, Future[str]] | None = None


class FaultyNode:
    def __init__(self, node: Node, mode: Mode, rng):
        self.node, self.mode, self.rng = node, mode, rng
        node.register()
        self._folder = node.harness.folder
        self._proxy = FaultProxy(node.harness.credentials, self._folder)
        node.harness.credentials = self._proxy.kubeconfig
        self._threads = ThreadPoolExecutor(32)
        self._numbers = itertools.count(1)
        self.devices = [*_EXCLUSIVE, "shared"] if mode.shared else [*_EXCLUSIVE]
        self.troubles: set[str] = set()
        #: The instances that serve, by the UID of their pod; the oldest comes first.
        self.drivers = {}
        self._processes = []
        self.workloads: list[Workload] = []
        self.forgotten: list[Workload] = []
        #: Workloads that have ended, and whose claim is still there.
        self._reusable: list[Workload] = []
        (self._folder / "boot").write_text("0")

    def close(self):
        self._kill_all()
        self._threads.shutdown()
        self._proxy.close()
        self.node.claims.delete_all()
        self._delete_slices()

    def note(self, *words):
        with (self._folder / "calls").open("a") as file:
            file.write(" ".join(map(str, words)) + "\n")

    def slices(self):
        ours = slices_of(self.node.cluster, VENDOR)
        return [item for item in ours if item["spec"].get("nodeName") == self.node.harness.node]

    def scanned_devices(self):
        """Returns the devices that are in the last successful scan of every instance."""
        last = {}
        for verb, subject, *devices in map(str.split, self.node.harness.calls()):
            if verb == "scanned":
                last[int(subject)] = devices
        return set(self.devices).intersection(*(last.get(d.pid, ()) for d in self.drivers.values()))

    def _delete_slices(self):
        query = f"fieldSelector=spec.nodeName={self.node.harness.node}"
        self.node.cluster.api("DELETE", f"/apis/resource.k8s.io/v1/resourceslices?{query}")

    # -- pods

    def pod_comes(self):
        free = self._free_devices()
        if not free:
            return
        devices = self.rng.sample(free, min(len(free), self.rng.choice([1, 1, 2])))
        admin = self.rng.random() < 0.1
        if admin:
            devices = [self.rng.choice(_EXCLUSIVE)]
        if any(f"vanished-{device}" in self.troubles for device in devices):
            return
        results = []
        for device in devices:
            share = str(uuid.uuid4()) if device == "shared" else None
            results.append(
                AllocatedDevice(device, VENDOR, share=share, admin=admin, skip=self.mode.skip)
            )
        self._allocate(self._take_claim(), results)

    def _take_claim(self):
        if self._reusable and self.rng.random() < 0.5:
            return self._reusable.pop().claim
        return self.node.claims.make(None)

    def pod_is_replaced(self):
        """The next pod of a named claim gets the same devices, as first fit has it."""
        self.pod_ends()
        self.sync(wait=True)
        if self._reusable:
            last = self._reusable[-1]
            if {result.device for result in last.results} <= set(self._free_devices()):
                self._allocate(self._reusable.pop().claim, last.results)

    def _free_devices(self):
        results = [r for w in self.workloads if w.is_allocated for r in w.results]
        taken = [result.device for result in results if not result.admin]
        present = [device for device in self.devices if f"vanished-{device}" not in self.troubles]
        return [d for d in present if taken.count(d) < (_SHARES if d == "shared" else 1)]

    def _are_published(self, results):
        published = {d["name"] for s in self.slices() for d in s["spec"].get("devices", ())}
        return published.issuperset(result.device for result in results)

    def _allocate(self, claim, results):
        if not self._are_published(results):
            return
        number = next(self._numbers)
        name = self.node.harness.node
        self.node.claims.allocate(claim, results, node=name, pod="p", second=number)
        if not self._are_published(results):  # a busy machine can outlast the shortened timers
            self.node.claims.deallocate(claim)
            return
        self.workloads.append(Workload(claim, results, number, is_named=self.rng.random() < 0.7))
        self.note("allocated", claim.uid, number, *(result.device for result in results))

    def _one(self, condition):
        found = [workload for workload in self.workloads if condition(workload)]
        return self.rng.choice(found) if found else None

    def pod_joins(self):
        if workload := self._one(lambda w: w.is_running and w.is_allocated):
            self.node.claims.reserve(workload.claim, f"p{next(self._numbers)}")
            if not workload.is_prepared:
                workload.needs = "prepare"

    def pod_ends(self):
        if workload := self._one(lambda w: w.needs != "unprepare"):
            self.end(workload)

    def end(self, workload):
        self.note("ended", workload.claim.uid)
        workload.is_running, workload.needs = False, "unprepare"

    def pod_is_deleted_by_force(self):
        """Its containers run on. Nothing protects them in a pool that skips unprepare."""
        if workload := self._one(lambda w: w.is_allocated):
            if self.mode.skip or workload.needs:
                self.end(workload)
            self._deallocate(workload)

    def kubelet_forgets_a_pod(self):
        if workload := self._one(lambda w: not (w.is_allocated or w.needs)):
            self.workloads.remove(workload)
            self.forgotten.append(workload)

    def _deallocate(self, workload):
        if not workload.is_allocated:
            return
        workload.is_allocated = False
        self.note("deallocated", workload.claim.uid)
        if workload.is_named:
            self.node.claims.deallocate(workload.claim)
        else:
            self.node.claims.delete(workload.claim.name)

    # -- the kubelet

    def sync(self, *, wait=False):
        """Make the calls that are due, and act on the answers that have come."""
        if "no-kubelet" in self.troubles:
            return
        for workload in [w for w in self.workloads if w.needs and not w.call]:
            if {"*", f"Node{workload.needs.title()}Resources"} & set(self.mode.skip):
                self._proceed(workload)
            elif self.drivers:
                newest = [*self.drivers][-1]
                future = self._threads.submit(self.call, workload.needs, workload.claim, newest)
                workload.call = workload.needs, future
        for workload in [w for w in self.workloads if w.call]:
            method, future = workload.call
            if wait or future.done():
                workload.call = None
                if error := future.result():
                    self.note("refused", workload.claim.uid, method, error[:120])
                elif method == workload.needs:
                    self._proceed(workload)

    def call(self, method, claim, instance):
        try:
            return getattr(self.node, method)(claim, instance, timeout=2.0 * slowdown())
        except grpc.RpcError as error:
            return str(error.code())

    def _proceed(self, workload):
        if workload.needs == "unprepare":
            if (self.node.harness.plugin_dir / f"claims/{workload.claim.uid}.postponed").exists():
                self.note("postponed", workload.claim.uid)
            self._deallocate(workload)
            self.workloads.remove(workload)
            if workload.is_named:
                self._reusable.append(workload)
            return
        workload.needs, workload.is_running, workload.is_prepared = "", True, True
        if "*" not in self.mode.skip:
            edits = self.node.devices_in_cdi_file(workload.claim)
            self.note("started", workload.claim.uid, workload.number, edits[0])

    def _hang_up(self):
        """The answers of running calls are lost."""
        for workload in self.workloads:
            if workload.call:
                workload.call[1].result()
            workload.call, workload.is_prepared = None, False

    # -- trouble

    def begin(self, trouble):
        self.note("trouble", trouble)
        self.troubles.add(trouble)
        (self._folder / trouble).touch()
        if trouble == "no-server":
            self._proxy.add(lambda _: True, status=503)
            self._proxy.cut_watches()
        if trouble == "no-kubelet":
            self._hang_up()

    def mend(self, trouble):
        self.note("mended", trouble)
        self.troubles.remove(trouble)
        (self._folder / trouble).unlink()
        if trouble == "no-server":
            self._proxy.clear()
        if trouble == "no-kubelet":
            self._delete_slices()  # as each kubelet does at its start
            for instance in self.drivers:
                self.node.harness.kubelet(instance).notify(True)

    def driver_starts(self):
        """Beside another instance, this is a surge."""
        if len(self.drivers) == 2:
            self.driver_stops()
        instance = f"pod-{next(self._numbers)}"
        driver = self.node.launch(
            f"--profile={'serialized' if self.mode.serialized else 'vendor'}",
            f"--pod-uid={instance}",
            f"--boot-id-file={self._folder / 'boot'}",
            f"--option=count={len(_EXCLUSIVE)}",
            f"--option=shared={f'{_SHARES}Gi' if self.mode.shared else ''}",
            f"--option=skip={' '.join(self.mode.skip)}",
            f"--option=repeats={self.mode.repeats}",
            *("--health-interval=0.1", "--health-recovery=0", "--rescan-interval=0.2"),
            *("--claim-timeout=0.4", "--orphan-interval=0.5", "--registration-timeout=0.5"),
            program=faulty_driver.PROGRAM,
            environment=VENDOR_PROGRAM["environment"] | {"FULL_DISK": str(self._folder / "full")},
        )
        self._processes.append(driver)
        driver.wait_for("serving", timeout=60.0)
        self.drivers[instance] = driver
        if "no-kubelet" not in self.troubles:
            self.node.harness.kubelet(instance).notify(True)

    def driver_stops(self):
        if self.drivers:
            self.drivers.pop(next(iter(self.drivers))).process.terminate()

    def driver_is_killed(self):
        if self.drivers:
            self.drivers.pop(self.rng.choice([*self.drivers])).kill()

    def _kill_all(self):
        self.drivers.clear()
        while self._processes:
            self._processes.pop().kill()

    def node_reboots(self):
        self._kill_all()
        self._hang_up()
        self.note("rebooted", "node")
        (self._folder / "boot").write_text(str(next(self._numbers)))
        for path in self.node.harness.cdi.iterdir():
            path.unlink()
        self._delete_slices()
        for workload in self.workloads:
            if workload.is_running:
                workload.is_running = False
                workload.needs = "prepare" if workload.is_allocated else "unprepare"
        self.driver_starts()
