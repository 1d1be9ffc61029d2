"""Container edits that a runtime accepts or refuses, and a driver with a device for each."""

import contextlib
import json
import os
from pathlib import Path

from dra_driver import api
from dra_testing.objects import builders, pods

NAME = "edits.example.com"
RUNS, NOT_CREATED, NOT_STARTED = "running", "CreateContainerError", "StartError"


def cases(folder):
    """Returns the edits, the verdict and a part of the message, by the name of the device."""

    def node(host_path, major=0):
        return api.ContainerEdits(
            device_nodes=(api.DeviceNode("/dev/x", "c", major, 3, host_path=str(host_path)),)
        )

    def mounts(*items):
        return api.ContainerEdits(mounts=tuple(api.Mount(f"{folder}/{a}", *b) for a, *b in items))

    def hook(stage, path):
        return api.ContainerEdits(hooks=(api.Hook(stage, str(path), ("hook",)),))

    missing = "no such file or directory"
    return {
        "node": (node("/dev/null"), RUNS, ""),
        "numbers": (node("", 120), RUNS, ""),
        "fifo": (node(folder / "fifo"), RUNS, ""),
        "no-numbers": (node(""), NOT_CREATED, missing),
        "missing-node": (node(folder / "missing"), NOT_CREATED, missing),
        "linked-node": (node(folder / "link-to-null"), NOT_CREATED, "not a device node"),
        "file-as-node": (node(folder / "file"), NOT_CREATED, "not a device node"),
        "writable": (mounts(("dir", "/in", ("rw",))), RUNS, ""),
        "no-options": (mounts(("file", "/in", ())), RUNS, ""),
        "linked-source": (mounts(("link-to-null", "/in")), RUNS, ""),
        "nested": (mounts(("dir", "/in"), ("file", "/in/point")), RUNS, ""),
        "replaced": (mounts(("missing", "/in"), ("file", "/in")), RUNS, ""),
        "missing-source": (mounts(("missing", "/in")), NOT_STARTED, missing),
        "dangling-source": (mounts(("dangling", "/in")), NOT_STARTED, missing),
        "no-point": (mounts(("dir", "/in"), ("file", "/in/x")), NOT_STARTED, "read-only file"),
        "dir-on-file": (mounts(("dir", "/in"), ("dir", "/in/point")), NOT_STARTED, "not a dir"),
        "in-proc": (mounts(("dir", "/proc/driver")), NOT_STARTED, "inside /proc"),
        "no-bind": (api.ContainerEdits(cdi_devices=("test.io/raw=a",)), NOT_STARTED, "no such dev"),
        "hook": (hook("createContainer", "/bin/true"), RUNS, ""),
        "late-hook": (hook("poststop", folder / "missing"), RUNS, ""),
        "missing-hook": (hook("createContainer", folder / "missing"), NOT_STARTED, missing),
        "early-hook": (hook("createRuntime", folder / "missing"), NOT_STARTED, missing),
        "poststart-hook": (hook("poststart", folder / "missing"), NOT_STARTED, missing),
        "text-as-hook": (hook("prestart", folder / "file"), NOT_STARTED, "permission denied"),
    }


class Edits:
    DRIVER_NAME, SUMMARY = NAME, "edits"
    OPTIONS = (api.Option("folder", "", "an empty folder"),)

    def __init__(self, context):
        self.context, folder = context, Path(context.options()["folder"])
        self.cases, self.raw = cases(folder), context.cdi_folder / "raw.json"
        (folder / "dir").mkdir()
        (folder / "dir" / "point").touch()
        (folder / "file").touch()
        (folder / "link-to-null").symlink_to("/dev/null")
        (folder / "dangling").symlink_to("missing")
        os.mkfifo(folder / "fifo")
        mount = {"hostPath": str(folder), "containerPath": "/in", "options": ["rw"]}
        devices = [{"name": "a", "containerEdits": {"mounts": [mount]}}]
        spec = {"cdiVersion": "0.5.0", "kind": "test.io/raw", "devices": devices}
        api.write_file(self.raw, json.dumps(spec).encode())
        context.at_shutdown(self.raw.unlink)

    def pools(self):
        devices = tuple(api.Device(name, {"case": name}) for name in self.cases)
        return [api.Pool(self.context.node_name, devices)]

    def prepare(self, claim, results):
        return [self.cases[result.device][0] for result in results]

    def unprepare(self, claim):
        pass


def objects(name, devices, **spec):
    """A pod with a container for each device, which has the name of the device."""

    def request(device):
        selector = {"cel": {"expression": f"device.attributes['{NAME}'].case == '{device}'"}}
        return builders.request(device, NAME, selectors=[selector])

    containers = {device: [{"name": "c", "request": device}] for device in devices}
    pod = pods.sleeping_pod(name, {"c": {"resourceClaimName": name}}, containers)
    pod["spec"] |= spec
    return builders.device_class(NAME, NAME), builders.claim(name, *map(request, devices)), pod


def check_verdicts(cluster, folder):
    """Runs all cases in one pod, on a sandbox or on a real node."""
    expected = cases(folder)
    cluster.apply(*objects("edits", expected, restartPolicy="Never"))

    def wrong():
        found = dict.fromkeys(expected, ("no status", ""))
        for item in cluster.get("Pod", "edits")["status"].get("containerStatuses", ()):
            ((state, details),) = item["state"].items()
            found[item["name"]] = details.get("reason", state), details.get("message", "")
        return {
            name: found[name]
            for name, (_, verdict, text) in expected.items()
            if found[name][0] != verdict or text not in found[name][1]
        }

    with contextlib.suppress(api.DraError):
        cluster.wait("each container has its verdict", lambda: not wrong(), 40)
    assert not wrong(), (wrong(), cluster.events("edits")[-3:])
    assert cluster.get("Pod", "edits")["status"]["phase"] == "Pending"
    cluster.wait(
        "an Event says why",
        lambda: any(event.startswith("Failed: Error: ") for event in cluster.events("edits")),
    )
