"""The driver: each device is a file system in memory, with a daemon that reports on it."""

import shutil
from collections.abc import Sequence

from dra_driver import api

from .pad import Pad


def at_least_one(text: str) -> int:
    if int(text) < 1:  # a tmpfs of size 0 would have no limit
        raise ValueError("expected 1 or more")
    return int(text)


COUNT = api.Option("count", "4", "number of devices", check=at_least_one)
MEBIBYTES = api.Option("mebibytes", "16", "size of each", check=at_least_one)


class ScratchDriver:
    DRIVER_NAME = "scratch.example.com"
    SUMMARY = "scratch space in memory, with a daemon"
    SERIALIZE_CALLS = False  # each claim has its own directory and daemon
    OPTIONS = (COUNT, MEBIBYTES)

    def __init__(self, context: api.Context) -> None:
        self.context = context
        self.names = [f"pad-{index}" for index in range(context.option(COUNT))]
        self.mebibytes = context.option(MEBIBYTES)
        # This folder has the same path on the host, where the runtime looks for a mount's source.
        self.folder = context.plugin_dir / "pads"
        # The daemons have ended with the driver's last container, and the kubelet does not call
        # again for running pods. So ask dragoman to prepare each claim again.
        context.edits_changed()

    def pools(self) -> Sequence[api.Pool]:
        capacity = {"size": api.Capacity.of(f"{self.mebibytes}Mi")}
        devices = tuple(api.Device(name, capacity=capacity) for name in self.names)
        return [api.Pool(self.context.node_name, devices)]

    def prepare(
        self, claim: api.Claim, results: Sequence[api.AllocationResult]
    ) -> Sequence[api.ContainerEdits]:
        return [self.set_up(claim, result) for result in results]

    def set_up(self, claim: api.Claim, result: api.AllocationResult) -> api.ContainerEdits:
        """Mount a device's file system, start its daemon, and return the container's mounts."""
        if result.admin_access:  # a monitoring pod gets neither space nor the owner's data
            return api.ContainerEdits()
        if result.device not in self.names:
            raise api.UnknownDevice(
                f"{result.device} is gone; delete the pod to get another one "
                "(with a named claim, stop all workloads that use it)"
            )
        pad = Pad(self.folder / claim.uid / result.device)
        pad.mount(self.mebibytes)
        pad.start_daemon()
        target = f"/scratch/{result.device}"
        data = api.Mount(str(pad.data), f"{target}/data", ("rw", "nosuid", "nodev"))
        # Mount the pipe's directory. A mount of the pipe itself would miss its replacement.
        daemon = api.Mount(str(pad.pipe.parent), f"{target}/daemon")
        return api.ContainerEdits(mounts=(data, daemon))

    def unprepare(self, claim: api.ClaimReference) -> None:
        """Stop the claim's daemons, and delete its file systems."""
        folder = self.folder / claim.uid
        if not folder.exists():
            return
        for pad in map(Pad, folder.iterdir()):
            pad.stop_daemon()
            pad.unmount()
        shutil.rmtree(folder)
