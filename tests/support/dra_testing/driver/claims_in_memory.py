"""The driver's handling of claims in this process: real files and threads, claims in memory."""

import asyncio
import json
import shutil
import tempfile
import threading
from collections import defaultdict

from dra_core.model.claims import ClaimReference
from dra_driver import api
from dra_driver.claims.claim_client import ClaimClient
from dra_driver.claims.controller import ClaimController
from dra_driver.claims.orphans import OrphanPolicy
from dra_driver.process.metrics import Metrics
from dra_testing.api.recording_client import RecordingClient
from dra_testing.objects import builders
from testcluster.polling import wait_for

DRIVER = "d.example.com"
POOL = api.Pool("n1", tuple(api.Device(f"gpu-{number}") for number in range(3)))
#: Seconds between the rounds of the driver's background work, in the tests that speed it up.
TICK = 0.01


def until(condition):
    """Waits for the driver's background work."""
    return wait_for("the driver's background work", condition, interval=TICK / 2)


def result(device, request="r", **fields):
    """An allocated device of the driver. ``device`` is ``NAME`` in pool n1, or ``POOL/NAME``."""
    pool, _, name = device.rpartition("/")
    return builders.result(DRIVER, pool or "n1", name, request, **fields)


class ClaimServer(RecordingClient):
    def __init__(self):
        super().__init__()
        self.claims = {}
        #: The status with which requests fail, by method or by method and name of the claim.
        self.failing = {}
        self.kubelet_version = "v1.37.2"

    def allocate(self, name, device, *more, node="n1", uid=None, pods=(), at=""):
        """Creates or replaces a claim. Each device is a name, or a :func:`result`.

        ``pods`` are the pods that reserve it, and ``at`` is the time of the allocation.
        """
        results = [result(item) if isinstance(item, str) else item for item in (device, *more)]
        status = builders.allocated(*results, node=node, pods={pod: pod for pod in pods})
        if at:
            status["allocation"]["allocationTimestamp"] = at
        metadata = {"namespace": "team", "name": name, "uid": uid or name, "resourceVersion": "1"}
        self.claims[name] = {"metadata": metadata, "spec": {}, "status": status}

    def reads_of(self, name):
        return sum(request.path.endswith(f"/{name}") for request in list(self.requests))

    def serve(self, request):
        name = request.path.removesuffix("/status").rpartition("/")[2]
        if status := self.failing.get(request.method) or self.failing.get((request.method, name)):
            return {"message": "failing"}, status, None
        if request.path.startswith("/api/v1/nodes/"):
            return {"status": {"nodeInfo": {"kubeletVersion": self.kubelet_version}}}, 200, None
        if name == "resourceclaims":
            return {"items": list(self.claims.values())}, 200, None
        claim = self.claims.get(name)
        if claim is None:
            return {"message": f'resourceclaims "{name}" not found'}, 404, None
        if request.method == "PATCH":
            managers = "kube-scheduler", request.query["fieldManager"]
            claim["metadata"]["managedFields"] = [{"manager": name} for name in managers]
            claim["status"]["devices"] = request.body["status"].get("devices", [])
        return claim, 200, None


class Vendor:
    """A vendor's driver that notes its calls. A call is named like "prepare a"."""

    SERIALIZE_CALLS = False

    def __init__(self):
        self.calls = []
        #: The calls that raise ``error``.
        self.failing = set()
        self.error = api.PreparationFailed
        #: Further fields of each PreparedDevice, and further variables of its containers.
        self.details = {}
        self.variables = {}
        #: The names of the devices that the last unprepare of each claim got.
        self.unprepared = {}
        self._holds = defaultdict(threading.Event)

    def hold(self, call):
        """Makes this call hang until :meth:`release`."""
        self._holds[call].clear()

    def release(self, call=None):
        """Lets this call go on, or all calls."""
        for name in [call] if call else list(self._holds):
            self._holds.pop(name).set()

    def _call(self, call):
        is_failing = call in self.failing
        hold = self._holds.get(call)
        self.calls.append(call)
        if hold:
            assert hold.wait(60)
        if is_failing:
            raise self.error("the device is busy")

    def prepare(self, claim, results):
        self._call(f"prepare {claim.reference.uid}")
        edits = (api.ContainerEdits({"DEVICE": item.device, **self.variables}) for item in results)
        return [api.PreparedDevice(item, **self.details) for item in edits]

    def unprepare(self, claim, results):
        self.unprepared[claim.uid] = [item.device for item in results]
        self._call(f"unprepare {claim.uid}")


class Call:
    """A call of the kubelet. The driver has received it when the constructor returns."""

    def __init__(self, method, names, timeout):
        self._is_active = True
        self._loop = asyncio.new_event_loop()
        references = [ClaimReference("team", name, name) for name in names]
        self._task = self._loop.create_task(method(references, timeout, lambda: self._is_active))
        self._loop.run_until_complete(asyncio.sleep(0))

    def results(self):
        """Waits for the answer, which ends the call."""
        if not self._loop.is_closed():
            try:
                self._loop.run_until_complete(self._task)
            finally:
                self._is_active = False
                self._loop.close()
        return self._task.result()

    def error(self):
        """Waits for the answer, and returns the error of the call's only claim, or ""."""
        [answer] = self.results().values()
        return answer.error


class ClaimsHarness:
    """A claim's UID is its name. ``start`` also restarts the driver.

    :meth:`prepare` and :meth:`unprepare` check that a success leaves the right files.
    """

    def __init__(self, folder):
        self.folder = folder
        self.server = ClaimServer()
        self.vendor = Vendor()
        #: The reasons and the notes of the Events.
        self.reasons = []
        self.notes = []
        #: Whether another instance of the driver runs on the node.
        self.others_run = False
        self.controller = None
        self._threads = []
        self._earlier_threads = set()
        self._calls = []
        (folder / "plugin").mkdir(exist_ok=True)

    def start(
        self,
        *,
        boot="first",
        node="n1",
        orphans=None,
        edits_changed=False,
        pools=(POOL,),
        recovers=True,
        **more,
    ):
        """With ``pools=None``, the driver's first call of ``pools()`` has not ended yet.

        With ``recovers=False``, the driver touches a claim only in a call of the kubelet.
        """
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
            orphans=orphans or OrphanPolicy(3600, unprepare=False),
            edits_changed=self.edits_changed,
            others_run=lambda: self.others_run,
            report=self._report,
            metrics=self.metrics,
            boot_id=boot,
            read_node=lambda: self.server.request("GET", f"/api/v1/nodes/{node}"),
            **{"timeout": 60} | more,
        )
        self.controller.open()
        if pools is not None:
            self.controller.hardware.set_pools(pools)
        self._earlier_threads = set(threading.enumerate())
        self.controller.start(self._start_thread if recovers else lambda _name, _work: None)
        self._threads += self._new_threads("claim")

    def _new_threads(self, name):
        """The threads of this name that have begun since the driver's start."""
        threads = set(threading.enumerate()) - self._earlier_threads
        return [thread for thread in threads if thread.name == name]

    def _report(self, reason, note):
        self.notes.append(note)
        self.reasons.append(reason)

    def _start_thread(self, name, work):
        thread = threading.Thread(target=work, name=name, daemon=True)
        self._threads.append(thread)
        thread.start()
        return thread

    def stop(self):
        """Returns once the driver can no longer change a file or a claim."""
        if self.controller:
            self.controller.stop(0)
            self.vendor.release()
            assert self.controller.stop(60)
            self._threads += self._new_threads("device-status")
        for thread in self._threads:
            thread.join(60)
            assert not thread.is_alive()
        while self._calls:
            self._calls.pop().results()

    def register(self, kubelet_version):
        """A kubelet registers the driver. Returns once the driver has learned its version."""
        self.server.kubelet_version = kubelet_version
        self.controller.registered()
        until(lambda: self.controller.kubelet.minor is not None)

    def crash(self):
        """Stops the driver, and restores its files as they were while its calls still ran."""
        claims = self.folder / "plugin" / "claims"
        with tempfile.TemporaryDirectory(dir=self.folder) as saved:
            shutil.copytree(claims, f"{saved}/claims", ignore=shutil.ignore_patterns(".*"))
            shutil.copytree(self.folder / "cdi", f"{saved}/cdi")
            self.stop()
            shutil.rmtree(claims)
            shutil.copytree(f"{saved}/claims", claims)
            shutil.copytree(f"{saved}/cdi", self.folder / "cdi", dirs_exist_ok=True)

    def begin(self, operation, *names, timeout=60):
        """Begins a call to "prepare" or "unprepare", and does not wait for its answer."""
        methods = {
            "prepare": self.controller.preparer.prepare,
            "unprepare": self.controller.unpreparer.unprepare,
        }
        call = Call(methods[operation], names, timeout)
        self._calls.append(call)
        return call

    def prepare(self, name, *devices, **allocation):
        """Returns the error for the kubelet, or "". With devices, it first allocates the claim."""
        if devices:
            self.server.allocate(name, *devices, **allocation)
        answer = self.begin("prepare", name).results()[name]
        for device in answer.value or ():
            cdi_name = device.cdi_devices[0].partition("=")[2]
            assert f"DEVICE={device.result.device}" in self.container_edits(name)[cdi_name]["env"]
            assert self.checkpoint(name).is_file()
        return answer.error

    def unprepare(self, name):
        error = self.begin("unprepare", name).error()
        if not error:
            assert not self.checkpoint(name).exists()
            assert not self.cdi_file(name).exists()
        return error

    def wait_for_call(self, call, times=1):
        """Waits until the vendor has got this call."""
        until(lambda: self.vendor.calls.count(call) >= times)

    def finished(self, operation, result):
        """How many operations have ended with this result."""
        count = "dra_driver_claim_operation_seconds_count"
        prefix = f'{count}{{operation="{operation}",result="{result}"}} '
        lines = self.metrics.text().splitlines()
        return sum(float(line.removeprefix(prefix)) for line in lines if line.startswith(prefix))

    def checkpoint(self, name):
        return self.folder / "plugin" / "claims" / f"{name}.json"

    def cdi_file(self, name):
        return self.folder / "cdi" / f"k8s.{DRIVER}-claim_{name}.json"

    def container_edits(self, name):
        """What the runtime gives to a container, for each CDI device of the claim."""
        devices = json.loads(self.cdi_file(name).read_text())["devices"]
        return {device["name"]: device["containerEdits"] for device in devices}

    def holders(self):
        return set(self.controller.prepared.results())

    def status(self, name):
        return self.server.claims[name]["status"].get("devices", [])
