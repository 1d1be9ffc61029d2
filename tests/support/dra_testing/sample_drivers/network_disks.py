"""Drivers for disks that belong to no node. The option ``array`` names the array's directory.

The file NAME.fault makes a disk unhealthy.
"""

from pathlib import Path

from dra_driver import api

ARRAY = api.Option("array", "", "The directory of the array.", Path)
DISKS = ("disk-0", "disk-1")


class OnlyHealth:
    """It has no ``cluster_health``."""

    DRIVER_NAME = "disks.example.com"
    SUMMARY = "network disks"
    OPTIONS = (ARRAY,)

    def __init__(self, context):
        self.context = context

    def file(self, name):
        return self.context.option(ARRAY) / name

    def pools(self):
        if self.context.node:
            return []
        return [api.Pool("array", [api.Device(name) for name in DISKS], nodes=api.Nodes.ALL)]

    def health(self):
        self.file(f"checked-by-{self.context.node}").touch()
        states = dict.fromkeys(DISKS, api.Health("Healthy"))
        for name in DISKS:
            if self.file(f"{name}.fault").exists():
                states[name] = api.Health("Unhealthy", "bad sectors", "NoExecute", "media")
        return states

    def prepare(self, _claim, results):
        return [api.ContainerEdits(env={"DISK": result.device}) for result in results]

    def unprepare(self, _claim):
        pass


class Disks(OnlyHealth):
    cluster_health = OnlyHealth.health
