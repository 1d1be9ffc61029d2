"""Profile ``gpu``: simulated GPUs, and an example of a driver with all four methods.

The framework speaks gRPC with the kubelet, writes ResourceSlices and CDI files, and keeps a
checkpoint of each claim. A driver only says which devices exist, what a container gets, and which
devices have failed.

Each GPU has a device file in ``/dev``, but no kernel driver. Opening the file always fails: the
error is ENXIO if the container may access the device, and EPERM if it may not.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import ClassVar, Final

from dra_driver import api
from dra_driver.profiles.gpu import containers, faults, settings
from dra_driver.profiles.gpu.config import GpuConfig
from dra_driver.profiles.gpu.devices import Gpus
from dra_driver.profiles.gpu.settings import GpuSettings

#: Major number of the device files. Linux reserves 120 for local and experimental use
#: (admin-guide/devices.txt), and container runtimes do not allow access to it by default.
_MAJOR: Final = 120


class GpuProfile:
    """Publishes the devices ``gpu-0``, ``gpu-1`` and so on, in a pool named after the Node."""

    SUMMARY: ClassVar[str] = "simulated GPUs"
    DRIVER_NAME: ClassVar[str] = "gpu.example.com"
    SERIALIZE_CALLS: ClassVar[bool] = False
    #: The settings that an administrator gives the driver.
    OPTIONS: ClassVar[Sequence[api.Option]] = settings.OPTIONS
    #: The parameters that a claim or a DeviceClass can set for its devices.
    CONFIG: ClassVar[type] = GpuConfig

    def __init__(self, context: api.Context) -> None:
        self._context = context
        self._gpus = self._discover()

    def _discover(self) -> Gpus:
        """Returns the node's GPUs, simulated from the options. A real driver asks its hardware."""
        return Gpus(self._context.node_name, GpuSettings.read(self._context))

    def pools(self) -> Sequence[api.Pool]:
        """Returns all of the node's devices. The framework updates the ResourceSlices to match."""
        # The framework calls `pools` after the options change, so no other method rereads them.
        gpus = self._discover()
        self._gpus = gpus
        devices = tuple(
            api.Device(
                name=gpu.name,
                # CEL selectors can read the attributes and the capacity, but not the name.
                attributes=gpus.attributes(gpu),
                capacity=gpu.part.capacity,
                allow_multiple_allocations=gpus.settings.shared or None,
                # A GPU and its partitions use the same counters, so they exclude each other.
                consumes_counters=gpu.part.consumption(gpu.index),
                # The scheduler adds this overhead to the pod's resource requests.
                node_allocatable=gpus.overhead,
                # The scheduler binds a pod only after a controller has set these conditions.
                binding_conditions=gpus.settings.binding_conditions,
                binding_failure_conditions=gpus.settings.binding_failure_conditions,
                taints=faults.taints(gpu.index, gpus.settings),
            )
            for gpu in gpus.all()
        )
        return [api.Pool(gpus.node, devices, gpus.counter_sets(), current_name=gpus.current_name)]

    def prepare(
        self, claim: api.Claim, results: Sequence[api.AllocationResult]
    ) -> Sequence[api.PreparedDevice]:
        """Returns what containers get for each device that the scheduler has chosen.

        The call is repeated after a crash or a reboot, so it must be safe to run twice.
        """
        gpus = self._gpus  # `pools` may replace self._gpus meanwhile, in another thread
        prepared = []
        for result in results:
            gpu = gpus.find(result)  # raises if the GPU has gone since it was allocated
            description = containers.write_description(self._context.plugin_dir, gpu)
            edits = api.ContainerEdits(
                env=containers.variables(self._context, gpus.settings, claim, result, results),
                # The runtime creates the device file in the container, and allows access to it.
                device_nodes=(api.DeviceNode(gpu.device_file, "c", _MAJOR, gpu.minor),),
                mounts=(api.Mount(str(description), f"/run/sim-gpu/gpu-{gpu.index}.json"),),
            )
            # `data` goes into the status of the claim, `metadata` into a file in the container.
            data = gpus.status(gpu) if gpus.settings.status else None
            metadata = gpus.attributes(gpu) if gpus.settings.metadata else None
            prepared.append(api.PreparedDevice(edits, data=data, metadata=metadata))
        return prepared

    def unprepare(self, claim: api.ClaimReference) -> None:
        """Does nothing, because ``prepare`` changes no device; the framework removes the edits.

        A real driver resets its devices here. It must also succeed after a failed ``prepare``.
        """

    def health(self) -> Mapping[str, api.Health]:
        """Returns the health of each device, by its name.

        The framework taints failed devices, and tells the kubelet, which updates the pods' status.
        """
        gpus = self._gpus
        states = faults.health(self._context.plugin_dir, gpus.settings)
        # A GPU fails with all its partitions. The empty suffix covers a claim that was allocated
        # before the GPU was partitioned.
        suffixes = {"", *gpus.parts}
        return {f"{name}{suffix}": state for name, state in states.items() for suffix in suffixes}
