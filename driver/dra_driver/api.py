"""The API for device vendors. A driver needs no other module of dragoman.

A driver reports the devices of a node and prepares them for containers::

    class MyDriver:
        DRIVER_NAME, SUMMARY, OPTIONS = "gpu.example.com", "my GPUs", ()

        def __init__(self, context: Context) -> None: ...
        def pools(self) -> Sequence[Pool]: ...
        def prepare(self, claim, results) -> Sequence[ContainerEdits]: ...
        def unprepare(self, claim) -> None: ...

    raise SystemExit(main(profiles={"mine": MyDriver}))

Instead of calling :func:`main`, a package can register the class as the entry point ``mine`` in the
group ``dragoman.profiles``; ``dra-driver --profile mine`` then runs the driver.

The framework (dragoman) registers the driver with the kubelet, publishes ResourceSlices, reads
claims and writes CDI files. Devices that belong to no node are published by a separate instance,
started with ``--no-node``. There ``context.node`` is None, and the framework calls only ``pools``.

Threads: the framework calls ``pools`` from one thread. It calls ``prepare`` and ``unprepare`` from
many threads, for several claims at the same time, but makes only one call at a time for each claim.
The driver must run external programs with :func:`run_command`. It must not fork in any other way
(``os.fork``, ``multiprocessing``): the framework serves gRPC in the same process, so the child
could hang.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Protocol, runtime_checkable

from dra_core.claims.configuration import configuration
from dra_core.claims.container_edits import ContainerEdits, DeviceNode, Hook, Mount
from dra_core.errors import DraError, InvalidValue, PreparationFailed, UnknownDevice
from dra_core.model.claims import AllocationResult, Claim, ClaimReference
from dra_core.model.devices import (
    AllocatableMapping,
    AllocatableOverhead,
    AttributeValue,
    Capacity,
    Counter,
    CounterConsumption,
    Device,
    NodeAllocatable,
    RequestPolicy,
    RequestRange,
    Version,
)
from dra_core.model.nodes import NodeSelector, NodeSelectorRequirement, NodeSelectorTerm
from dra_core.model.slices import CounterSet, Fallback, Nodes, Pool
from dra_core.model.taints import DeviceTaint
from dra_core.names import ClaimUID, DeviceName, DriverName, NodeName, PoolName, check_dns_label
from dra_core.quantity import Quantity
from dra_core.semver import has_syntax as is_semantic_version
from dra_driver import deprecated
from dra_driver.linux.commands import run as run_command
from dra_driver.linux.sysfs import NumaNode, Sysfs

__all__ = [
    "AllocatableMapping",
    "AllocatableOverhead",
    "AllocationResult",
    "AttributeValue",
    "BindingConditionUpdate",
    "Capacity",
    "Claim",
    "ClaimReference",
    "ClaimUID",
    "ContainerEdits",
    "Context",
    "Counter",
    "CounterConsumption",
    "CounterSet",
    "Device",
    "DeviceName",
    "DeviceNode",
    "DeviceTaint",
    "DraError",
    "Driver",
    "DriverName",
    "Fallback",
    "Hook",
    "InvalidValue",
    "Mount",
    "NodeAllocatable",
    "NodeName",
    "NodeSelector",
    "NodeSelectorRequirement",
    "NodeSelectorTerm",
    "Nodes",
    "NumaNode",
    "Option",
    "Pool",
    "PoolName",
    "PoolSource",
    "PreparationFailed",
    "Profile",
    "Quantity",
    "RequestPolicy",
    "RequestRange",
    "Sysfs",
    "UnknownDevice",
    "Version",
    "check_dns_label",
    "configuration",
    "is_semantic_version",
    "main",
    "run_command",
]

if not TYPE_CHECKING:  # type checkers would accept any name
    __getattr__ = deprecated.api_names


@dataclass(frozen=True, slots=True)
class Option:
    """A setting of a driver, which users set with ``--option NAME=VALUE``.

    The framework calls ``check`` with the value as text. ``check`` must raise ``ValueError`` if the
    value is not valid. The user sees its message, for example "option count='x' of profile 'gpu' is
    not valid: expected a whole number from 0 to 10000".
    """

    name: str
    default: str
    help: str
    check: Callable[[str], object] = str


@dataclass(frozen=True, slots=True)
class BindingConditionUpdate:
    """The new status of a binding condition, or binding failure condition, of an allocated device.

    ``condition`` is the type of the condition. Its status becomes "True" if ``met``, otherwise
    "False". ``reason`` must be one word in CamelCase.
    """

    claim: ClaimReference
    pool: PoolName
    device: DeviceName
    condition: str
    met: bool
    reason: str
    message: str = ""


@deprecated.context_members
@dataclass(frozen=True, slots=True)
class Context:
    """Settings and callbacks that the framework passes to a driver. Callbacks are thread-safe.

    ``node`` is the name of the node, ``folder`` the driver's folder on the node. Both are None with
    ``--no-node``. A driver that always needs a node should use ``node_name`` and ``plugin_dir``
    instead: they are never None, and with ``--no-node`` the user gets a clear error message.
    """

    driver_name: DriverName
    node: NodeName | None
    folder: Path | None
    #: Returns the current options. After a SIGHUP the framework reads the options again and then
    #: calls ``pools``.
    options: Callable[[], Mapping[str, str]]
    #: The driver may call this when its devices have changed. The framework then calls ``pools``
    #: soon, instead of at the next rescan.
    pools_changed: Callable[[], None] = lambda: None
    #: The driver may call this when :meth:`Driver.prepare` would now return other items, e.g. since
    #: a device node has another number. The framework then calls it again for all prepared claims.
    #: Running containers do not change, restarted ones get the new items.
    edits_changed: Callable[[], None] = lambda: None
    #: Returns ``status.capacity`` of the Node, e.g. what device plugins advertise; raises ApiError.
    node_capacity: Callable[[], Mapping[str, str]] = dict
    #: The folder in which the container runtime finds the CDI files of this driver, and of others.
    cdi_folder: Path | None = None
    #: Sets a binding condition in the status of a claim. Returns False if the condition already had
    #: this status. Raises ClaimGone, ApiError, and InvalidValue if the device is not allocated to
    #: the claim or does not have this condition.
    set_binding_condition: Callable[[BindingConditionUpdate], bool] = lambda _: False

    @property
    def node_name(self) -> NodeName:
        """The name of the node; raises InvalidValue with ``--no-node``."""
        if self.node is None:
            raise self._no_node("a node name")
        return self.node

    @property
    def plugin_dir(self) -> Path:
        """The driver's folder on the node; raises InvalidValue with ``--no-node``."""
        if self.folder is None:
            raise self._no_node("a folder on the node")
        return self.folder

    def _no_node(self, needed: str) -> InvalidValue:
        return InvalidValue(
            f"driver {self.driver_name!r} needs {needed} and cannot run with --no-node; remove "
            "--no-node, or choose a profile that publishes devices for the whole cluster"
        )


class PoolSource(Protocol):
    """A driver that only publishes devices. It can run only with ``--no-node``."""

    def pools(self) -> Sequence[Pool]:
        """Return all pools of this node, or with ``--no-node`` all pools that belong to no node.

        Each pool must contain all its devices. The framework stops publishing a missing device as
        soon as no claim uses it. The scheduler prefers the devices that come first. If the driver
        cannot determine its devices now, it must raise an exception, of any type. The framework
        then leaves the published pools unchanged and calls this method again later.
        """


@runtime_checkable
class Driver(PoolSource, Protocol):
    """A driver for the devices of a node."""

    def prepare(
        self, claim: Claim, results: Sequence[AllocationResult]
    ) -> Sequence[ContainerEdits]:
        """Prepare the devices in ``results``; return the container edits of each, in order.

        The framework may call this method again for a claim that is already prepared, for example
        after a reboot. If the driver cannot prepare a device, it must raise an exception. The owner
        of the pod sees the message of a :class:`~dra_core.errors.DraError`; the message of any
        other exception appears only in the driver's log.
        """

    def unprepare(self, claim: ClaimReference) -> None:
        """Undo ``prepare``. The driver must not raise an error if the claim is not prepared."""


class Profile(Protocol):
    """Describes and creates a driver that ``--profile`` selects. Usually the driver's class."""

    @property
    def OPTIONS(self) -> Sequence[Option]: ...  # noqa: N802 - a constant of the class

    @property
    def SUMMARY(self) -> str:  # noqa: N802
        """A short description of the driver's devices, for ``--help``."""

    @property
    def DRIVER_NAME(self) -> str:  # noqa: N802
        """The name of the driver, unless the user sets ``--driver-name``."""

    def __call__(self, context: Context) -> PoolSource:
        """Create the driver. On a node it must be a :class:`Driver`, which can prepare claims."""


def main(
    arguments: Sequence[str] | None = None, profiles: Mapping[str, Profile] | None = None
) -> int:
    """Run ``dra-driver`` until it stops; returns the exit status.

    ``profiles`` are the vendor's drivers, by the name that users give to ``--profile``.
    """
    from dra_driver import app  # noqa: PLC0415 - importing this module must not import gRPC

    return app.main(arguments, profiles)
