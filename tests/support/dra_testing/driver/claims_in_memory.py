"""The driver's handling of claims in this process: real files and threads, claims in memory."""

import asyncio
import threading

from dra_core.model.claims import ClaimReference
from dra_driver import api
from dra_driver.claims.claim_client import ClaimClient
from dra_driver.claims.controller import ClaimController
from dra_driver.claims.orphans import OrphanPolicy
from dra_driver.process.metrics import Metrics
from dra_testing.api.recording_client import RecordingClient
from dra_testing.objects import builders

DRIVER = "d.example.com"


class ClaimServer(RecordingClient):
    def __init__(self):
        super().__init__()
        self.claims = {}
        #: The status with which requests fail, by method or by method and name of the claim.
        self.failing = {}

    def allocate(self, name, device, *, node="n1", uid=None):
        status = builders.allocated(builders.result(DRIVER, "n1", device), node=node)
        metadata = {"namespace": "team", "name": name, "uid": uid or name, "resourceVersion": "1"}
        self.claims[name] = {"metadata": metadata, "spec": {}, "status": status}

    def serve(self, request):
        name = request.path.removesuffix("/status").rpartition("/")[2]
        if status := self.failing.get(request.method) or self.failing.get((request.method, name)):
            return {"message": "failing"}, status, None
        if name == "resourceclaims":
            return {"items": list(self.claims.values())}, 200, None
        claim = self.claims.get(name)
        if claim is None:
            return {"message": f'resourceclaims "{name}" not found'}, 404, None
        if request.method == "PATCH":
            claim["metadata"]["managedFields"] = [{"manager": request.query["fieldManager"]}]
            claim["status"]["devices"] = request.body["status"].get("devices", [])
        return claim, 200, None


class Vendor:
    def __init__(self):
        #: Such as "prepare a".
        self.calls = []
        self.failing = set()
        #: Further fields of each PreparedDevice.
        self.details = {}

    def _call(self, call):
        is_failing = call in self.failing
        self.calls.append(call)
        if is_failing:
            raise api.PreparationFailed("the device is busy")

    def prepare(self, claim, results):
        self._call(f"prepare {claim.reference.uid}")
        edits = (api.ContainerEdits({"DEVICE": result.device}) for result in results)
        return [api.PreparedDevice(item, **self.details) for item in edits]

    def unprepare(self, claim):
        self._call(f"unprepare {claim.uid}")


class ClaimsHarness:
    """A claim's UID is its name. ``start`` also restarts the driver."""

    def __init__(self, folder):
        self.folder = folder
        self.server = ClaimServer()
        self.vendor = Vendor()
        self.reasons = []
        self.controller = None
        self._threads = []
        (folder / "plugin").mkdir()

    def start(self, *, boot="first", node="n1", orphans=None, edits_changed=False):
        self.stop()
        self.vendor.calls.clear()
        self.metrics = Metrics()
        self.edits_changed = threading.Event()
        if edits_changed:
            self.edits_changed.set()
        self.controller = ClaimController(
            DRIVER,
            self.vendor,
            ClaimClient(self.server),
            self.folder / "plugin",
            node=node,
            cdi_directory=self.folder / "cdi",
            timeout=60,
            orphans=orphans or OrphanPolicy(3600, unprepare=False),
            edits_changed=self.edits_changed,
            others_run=lambda: False,
            report=lambda reason, _note: self.reasons.append(reason),
            metrics=self.metrics,
            boot_id=boot,
        )
        self.controller.open()
        devices = tuple(api.Device(f"gpu-{number}") for number in range(3))
        self.controller.hardware.set_pools([api.Pool("n1", devices)])
        self.controller.start(self._start_thread)

    def _start_thread(self, name, work):
        thread = threading.Thread(target=work, name=name, daemon=True)
        self._threads.append(thread)
        thread.start()
        return thread

    def stop(self):
        if self.controller:
            assert self.controller.stop(60)
        for thread in self._threads:
            thread.join(60)
            assert not thread.is_alive()

    def prepare(self, name, device=None):
        """Returns the error for the kubelet, or ""."""
        if device:
            self.server.allocate(name, device)
        return self._call(self.controller.preparer.prepare, name)

    def unprepare(self, name):
        return self._call(self.controller.preparer.unprepare, name)

    def _call(self, method, name):
        results = asyncio.run(method([ClaimReference("team", name, name)], 60, lambda: True))
        return results[name].error

    def checkpoint(self, name):
        return self.folder / "plugin" / "claims" / f"{name}.json"

    def cdi_file(self, name):
        return self.folder / "cdi" / f"k8s.{DRIVER}-claim_{name}.json"

    def holders(self):
        return set(self.controller.prepared.results())

    def status(self, name):
        return self.server.claims[name]["status"].get("devices", [])
