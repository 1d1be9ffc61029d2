"""Profile host with the framework's claims and CDI files, on a capture, without threads."""

from __future__ import annotations

import contextlib
import json
import shutil
import threading
import uuid

from dra_core import wire
from dra_core.errors import PreparationFailed
from dra_driver import api
from dra_driver.claims.controller import ClaimController
from dra_driver.claims.orphans import OrphanPolicy
from dra_driver.process.metrics import Metrics
from dra_driver.profiles.host import HostProfile
from dra_testing.host.host_driver import DRIVER, NODE
from dra_testing.host.host_kernel import Kernel
from dra_testing.objects import builders

_NO_DEFAULTS = dict.fromkeys(("fuse", "tun", "kvm", "render"))


class Node:
    """Claims have names. ``scans`` counts how often the driver has listed the USB devices."""

    def __init__(self, folder, sets, capture="all"):
        self.kernel = Kernel(folder, capture)
        self.folder, self.cdi, self.specs = folder / "plugin", folder / "cdi", folder / "specs"
        self.claims, self.now, self.boots, self.scans = {}, 1000.0, 0, 0
        usb_devices = self.kernel.machine.usb_devices

        def counted():
            self.scans += 1
            return usb_devices()

        self.kernel.machine.usb_devices = counted
        self.configure(sets)
        self.start_driver()

    def configure(self, sets):
        (self.kernel.root / "sets.yaml").write_text(json.dumps({"sets": _NO_DEFAULTS | sets}))

    def start_driver(self):
        self._changed, kernel = threading.Event(), self.kernel
        options = {"dev": kernel.dev, "sysfs": kernel.sys, "cdi": self.specs}
        context = api.Context(
            DRIVER,
            NODE,
            self.folder,
            lambda: {"sets": kernel.root / "sets.yaml", **options},
            edits_changed=self._changed.set,
            cdi_folder=self.cdi,
            boot_id=str(self.boots),
            is_prepared=lambda uid: self.controller.prepared.is_known(api.ClaimUID(uid)),
        )
        self.profile = HostProfile(context, kernel.machine, lambda *_: None, lambda: self.now)
        self.controller = ClaimController(
            DRIVER,
            self.profile,
            None,
            self.folder,
            node=NODE,
            cdi_directory=self.cdi,
            timeout=30.0,
            orphans=OrphanPolicy(60.0, False),
            edits_changed=self._changed,
            others_run=lambda: False,
            report=lambda *_: None,
            metrics=Metrics(),
            boot_id=context.boot_id,
        )
        self.controller.open()
        self.see()

    def reboot(self, *, keep_cdi=False):
        self.boots += 1
        if not keep_cdi:
            shutil.rmtree(self.cdi)
        self.start_driver()

    def see(self, seconds=0.0):
        """Lets time pass. Then the driver discovers, and prepares claims again if it asks to."""
        self.now += seconds
        (self.pool,) = self.profile.pools()
        self.controller.hardware.set_pools([self.pool])
        if self._changed.is_set():
            self._changed.clear()
            self.controller.preparer.mark_outdated()
            for claim in self.claims.values():
                with contextlib.suppress(PreparationFailed):
                    self.controller.preparer.ensure_prepared(claim)

    def run(self, name, device, **more):
        """Prepares a claim for a device, and returns the paths that it gets."""
        result = builders.result(DRIVER, NODE, device) | more
        claim = wire.claim_from_json(
            {
                "metadata": {"namespace": "d", "name": name, "uid": str(uuid.uuid4())},
                "spec": {"devices": {}},
                "status": builders.allocated(result),
            }
        )
        self.controller.preparer.ensure_prepared(claim)
        self.claims[name] = claim
        return self.paths(name)

    def end(self, name):
        self.controller.unpreparer.unprepare_claim(self.claims.pop(name).reference)

    def edits(self, name):
        file = self.cdi / f"k8s.{DRIVER}-claim_{self.claims[name].reference.uid}.json"
        return (
            json.loads(file.read_text())["devices"][0]["containerEdits"] if file.exists() else None
        )

    def paths(self, name):
        """The paths on the host that a container would get now; None if it could not start."""
        edits = self.edits(name)
        found = [node["hostPath"] for node in (edits or {}).get("deviceNodes", ())]
        starts = edits and all((self.kernel.root / path[1:]).exists() for path in found)
        return list(dict.fromkeys(found)) if starts else None

    def names(self, name):
        """The paths in a container, each with its path on the host."""
        return {node["path"]: node["hostPath"] for node in self.edits(name)["deviceNodes"]}

    def taints(self):
        """The offered devices, each with the effect of its taint."""
        return {d.name: d.taints[0].effect if d.taints else "" for d in self.pool.devices}

    def health(self, device):
        return self.profile.health()[device].state

    def evict_after(self, device):
        return self.pool.evict_after(api.Device(device, {"set": device.partition("-")[0]}))
