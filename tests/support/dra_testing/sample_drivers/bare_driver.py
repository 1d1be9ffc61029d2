"""A driver without dragoman's framework, and variants with the bugs that the framework rules out.

Its argument is a file that says at each call which class it is. With ``--node-paths`` it ignores
the variables, and uses the paths of a real node.
"""

import json
import os
import re
import shutil
import sys
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

from dra_protos import dra_v1_pb2 as dra
from dra_protos import dra_v1_pb2_grpc, pluginregistration_v1_pb2_grpc
from dra_protos import pluginregistration_v1_pb2 as registration

NAME = "bare.example.com"
CHIPS = ("chip-0", "chip-1", "chip-2")
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")


def api(method, path, body=None):
    server = re.search(r"http://[\d.:]+", Path(os.environ["KUBECONFIG"]).read_text())[0]
    request = urllib.request.Request(  # noqa: S310
        f"{server}/apis/resource.k8s.io/v1/{path}",
        json.dumps(body).encode() if body else None,
        {"Content-Type": "application/apply-patch+yaml"},
        method=method,
    )
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
        return json.load(response)


class Sound:
    """It keeps a folder for each claim, and trusts it until the kernel has another boot ID."""

    def __init__(self, folder, cdi):
        self.folder = folder
        self.cdi = cdi

    def publish(self, chips=CHIPS):
        spec = {
            "driver": NAME,
            "nodeName": "node-1",
            "pool": {"name": "node-1", "generation": 1, "resourceSliceCount": 1},
            "devices": [self.device(name) for name in chips],
        }
        kind = {"apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice"}
        body = {**kind, "metadata": {"name": "bare"}, "spec": spec}
        api("PATCH", "resourceslices/bare?fieldManager=bare", body)

    def device(self, name):
        return {"name": name}

    def claims(self, request):
        return request.claims

    def prepare(self, uid, claim):
        allocation = claim["status"]["allocation"]["devices"]
        results = list(filter(self.is_own, allocation["results"]))
        if not self.is_prepared(uid):
            (self.folder / uid).mkdir(exist_ok=True)
            devices = []
            for result in results:
                self.take(uid, result)
                edits = self.edits(uid, result, allocation)
                devices.append({"name": f"{uid}-{result['device']}", "containerEdits": edits})
            self.write(uid, {"cdiVersion": "0.5.0", "kind": f"{NAME}/chip", "devices": devices})
            (self.folder / uid / "boot").write_text(BOOT_ID.read_text())
        return [self.answer(uid, result) for result in results]

    def is_own(self, result):
        return result["driver"] == NAME

    def is_prepared(self, uid):
        file = self.folder / uid / "boot"
        return file.exists() and file.read_text() == BOOT_ID.read_text()

    def take(self, uid, result):
        chip = result["device"]
        if chip not in CHIPS:
            raise ValueError(f"there is no {chip}")
        if not result.get("adminAccess"):
            if self.owners(chip) - {uid}:
                raise ValueError(f"{chip} is in use")
            (self.folder / uid / chip).touch()

    def owners(self, chip):
        return {path.parent.name for path in self.folder.glob(f"*/{chip}")}

    def edits(self, uid, result, allocation):
        index = CHIPS.index(result["device"])
        speed = "low"
        for config in allocation.get("config", ()):
            if self.is_own(config["opaque"]) and self.applies(config, result["request"]):
                speed = config["opaque"]["parameters"]["speed"]
        source = {"hostPath": str(self.folder / uid), "options": ["bind"]}
        return {
            "env": [f"CHIP_{index}={speed}"],
            "deviceNodes": [self.node(index)],
            "mounts": [{**source, "containerPath": path} for path in ("/a", "/b")],
        }

    def applies(self, config, request):
        return {request, request.partition("/")[0]} & set(config.get("requests", [request]))

    def node(self, index):
        return {"path": f"/dev/chip{index}", "type": "c", "major": 120, "minor": index}

    def write(self, uid, spec):
        (self.cdi / f"{uid}.json").write_text(json.dumps(spec))

    def answer(self, uid, result):
        return dra.Device(
            request_names=self.requests(result),
            pool_name=result["pool"],
            device_name=result["device"],
            cdi_device_ids=[f"{NAME}/chip={uid}-{result['device']}"],
        )

    def requests(self, result):
        return [result["request"].partition("/")[0]]

    def unprepare(self, claim):
        (self.cdi / f"{claim.uid}.json").unlink(missing_ok=True)
        shutil.rmtree(self.folder / claim.uid, ignore_errors=True)


class FilesByName(Sound):
    """No bug: upstream's library keeps metadata like this."""

    def prepare(self, uid, claim):
        (self.folder / claim["metadata"]["name"]).touch()
        return super().prepare(uid, claim)

    def unprepare(self, claim):
        (self.folder / claim.name).unlink(missing_ok=True)
        super().unprepare(claim)


class Reorders(Sound):
    """No bug: at its start it writes the mounts in another order."""

    def publish(self):
        for path in self.cdi.iterdir():
            spec = json.loads(path.read_text())
            self.change(spec["devices"][0]["containerEdits"]["mounts"])
            self.write(path.stem, spec)
        super().publish()

    def change(self, mounts):
        mounts.reverse()


class FakeNodes(Sound):
    """No bug."""

    def node(self, index):
        return {"path": f"/dev/chip{index}", "hostPath": "/dev/null"}


class NeedsClass(Sound):
    """No bug."""

    def prepare(self, uid, claim):
        name = claim["spec"]["devices"]["requests"][0]["exactly"]["deviceClassName"]
        if api("GET", f"deviceclasses/{name}")["metadata"]["name"] != "vfio":
            raise ValueError("wrong class")
        return super().prepare(uid, claim)


class LinksData(Sound):
    """No bug: the source of a mount is an absolute link."""

    def edits(self, uid, result, allocation):
        link = self.folder / uid / "link"
        link.symlink_to(self.folder / uid)
        return {"mounts": [{"hostPath": str(link), "containerPath": "/a", "options": ["bind"]}]}


class LosesMount(Reorders):
    def change(self, mounts):
        mounts.pop()


class KeepsCdiFile(Sound):
    def unprepare(self, claim):
        shutil.rmtree(self.folder / claim.uid, ignore_errors=True)


class IgnoresReboot(Sound):
    def is_prepared(self, uid):
        return (self.folder / uid / "boot").exists()


class NeverUnprepares(Sound):
    def unprepare(self, claim):
        raise ValueError(f"{claim.uid} is busy")


class NoDevices(Sound):
    def prepare(self, uid, claim):
        super().prepare(uid, claim)
        return []


class FurtherUid(Sound):
    def claims(self, request):
        return [*request.claims, dra.Claim(namespace="old", name="old", uid="old")]


class OldVersion(FakeNodes):
    def write(self, uid, spec):
        super().write(uid, spec | {"cdiVersion": "0.3.0"})


class TwoFiles(Sound):
    def write(self, uid, spec):
        super().write(uid, spec)
        super().write("all", spec)


class NeedsGate(Sound):
    def device(self, name):
        return {"name": name, "allowMultipleAllocations": True}


class NoOwners(Sound):
    def owners(self, chip):
        return set()


class OwnsEverything(Sound):
    def is_own(self, result):
        return True


class OwnsNamesakes(Sound):
    def is_own(self, result):
        return super().is_own(result) or result.get("device") in CHIPS


class ListsAllChips(Sound):
    def edits(self, uid, result, allocation):
        chips = ",".join(other["device"] for other in allocation["results"])
        return super().edits(uid, result, allocation) | {"env": [f"CHIPS={chips}"]}


class NoRequests(Sound):
    def requests(self, result):
        return []


class NamesSubrequest(Sound):
    def requests(self, result):
        return [result["request"]]


class IgnoresScope(Sound):
    def applies(self, config, request):
        return True


class IgnoresMainRequest(Sound):
    def applies(self, config, request):
        return request in config.get("requests", [request])


class NoRollback(Sound):
    def unprepare(self, claim):
        if self.is_prepared(claim.uid):
            super().unprepare(claim)


class TrustsHalfState(Sound):
    def is_prepared(self, uid):
        return (self.folder / uid).exists()


class FirstClaim(Sound):
    def claims(self, request):
        return request.claims[:1]


class Withdraws(Sound):
    def take(self, uid, result):
        self.publish([chip for chip in CHIPS if chip != result["device"]])


class Services:
    def __init__(self, variant, root, cdi):
        self.variant = variant
        self.folder = root / "plugins" / NAME
        self.cdi = cdi

    def driver(self):
        return globals()[self.variant.read_text()](self.folder, self.cdi)

    def GetInfo(self, request, context):
        return registration.PluginInfo(
            type="DRAPlugin",
            name=NAME,
            endpoint=str(self.folder / "dra.sock"),
            supported_versions=["v1.DRAPlugin"],
        )

    def NotifyRegistrationStatus(self, request, context):
        return registration.RegistrationStatusResponse()

    def NodePrepareResources(self, request, context):
        response = dra.NodePrepareResourcesResponse()
        for claim in self.driver().claims(request):
            answer = response.claims[claim.uid]
            try:
                found = api("GET", f"namespaces/{claim.namespace}/resourceclaims/{claim.name}")
                answer.devices.extend(self.driver().prepare(claim.uid, found))
            except (KeyError, OSError, ValueError) as error:
                answer.error = str(error)
        return response

    def NodeUnprepareResources(self, request, context):
        for claim in request.claims:
            self.driver().unprepare(claim)
        return dra.NodeUnprepareResourcesResponse(claims={c.uid: {} for c in request.claims})


def main():
    root = Path(os.environ["DRA_DRIVER_KUBELET_ROOT"])
    cdi = Path(os.environ["CDI_ROOT"])
    socket = "bare.sock"
    if "--node-paths" in sys.argv:
        assert root.samefile("/var/lib/kubelet"), "this is the machine's folder"
        root = Path("/var/lib/kubelet")
        cdi = Path("/var/run/cdi")
        socket = f"{'long' * 16}.sock"  # it would not fit below the sandbox's folder
    services = Services(Path(sys.argv[1]), root, cdi)
    services.folder.mkdir(exist_ok=True)
    services.driver().publish()
    server = grpc.server(ThreadPoolExecutor(1))
    dra_v1_pb2_grpc.add_DRAPluginServicer_to_server(services, server)
    pluginregistration_v1_pb2_grpc.add_RegistrationServicer_to_server(services, server)
    server.add_insecure_port(f"unix:{services.folder}/dra.sock")
    server.add_insecure_port(f"unix:{root}/plugins_registry/{socket}")
    server.start()
    server.wait_for_termination()


if __name__ == "__main__":
    main()
