"""Profile ``gpu``: simulated GPUs, and an example of a driver with all four methods.

The framework speaks gRPC with the kubelet, writes ResourceSlices and CDI files, and keeps records
of claims. A driver only says which devices there are, what a container gets, and what has failed.

Each GPU has a device file in ``/dev``, but no kernel driver. Opening the file always fails: the
error is ENXIO if the container may access the device, and EPERM if it may not.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import ClassVar, Final

from dra_driver import api
from dra_driver.profiles import gpu_containers, gpu_faults, gpu_settings
from dra_driver.profiles.gpu_config import GpuConfig
from dra_driver.profiles.gpu_devices import Gpus
from dra_driver.profiles.gpu_settings import GpuSettings

#: Major number of the device files. Linux reserves 120 for local and experimental use
#: (admin-guide/devices.txt), and container runtimes do not allow access to it by default.
_MAJOR: Final = 120


class GpuProfile:
    """Publishes the devices ``gpu-0``, ``gpu-1`` and so on, in a pool named after the Node."""

    SUMMARY: ClassVar[str] = "simulated GPUs"
    DRIVER_NAME: ClassVar[str] = "gpu.example.com"
    #: What an administrator sets for the driver, and what a claim sets for its devices.
    OPTIONS: ClassVar[Sequence[api.Option]] = gpu_settings.OPTIONS
    CONFIG: ClassVar[type] = GpuConfig

    def __init__(self, context: api.Context) -> None:
        self._context = context
        self._gpus = self._discover()

    def _discover(self) -> Gpus:
        """A real driver asks its hardware here. This one makes GPUs up from its options."""
        return Gpus(self._context.node_name, GpuSettings.parse(self._context.options()))

    def pools(self) -> Sequence[api.Pool]:
        """Returns all devices, each time. The framework works out what to change in the cluster."""
        # The framework calls this after the options have changed, so only this reads them again.
        self._gpus = gpus = self._discover()
        devices = tuple(
            api.Device(
                name=gpu.name,
                # The selectors of claims see these two, and not the name.
                attributes=gpus.attributes(gpu),
                capacity=gpu.part.capacity,
                allow_multiple_allocations=gpus.settings.shared or None,
                # A GPU and its partitions use the same counters, so they exclude each other.
                consumes_counters=gpu.part.consumption(gpu.index),
                # The scheduler adds this to what a pod requests of the node.
                node_allocatable=gpus.overhead,
                # The scheduler binds a pod only after a controller has set these in its claim.
                binding_conditions=gpus.settings.binding_conditions,
                binding_failure_conditions=gpus.settings.binding_failure_conditions,
                taints=gpu_faults.taints(gpu.index, gpus.settings),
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
        gpus = self._gpus  # `pools` may replace it meanwhile, in another thread
        prepared = []
        for result in results:
            gpu = gpus.find(result)  # raises if it has gone since it was allocated
            description = gpu_containers.write_description(self._context.plugin_dir, gpu)
            edits = api.ContainerEdits(
                env=gpu_containers.variables(self._context, gpus.settings, claim, result, results),
                # The runtime creates the file, and lets this container alone open it.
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
        """The framework tells the kubelet, which tells the pods, and it taints failed devices."""
        gpus = self._gpus
        states = gpu_faults.health(self._context.plugin_dir, gpus.settings)
        # A GPU fails with all its partitions. Its plain name may still be in use from before them.
        suffixes = {"", *gpus.parts}
        return {f"{name}{suffix}": state for name, state in states.items() for suffix in suffixes}
