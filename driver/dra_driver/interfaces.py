"""What a vendor's driver implements, and what the framework gives it.

Vendors import these names from :mod:`dra_driver.api`.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Protocol, runtime_checkable

from dra_core.claims.container_edits import ContainerEdits
from dra_core.claims.device_details import PreparedDevice
from dra_core.errors import InvalidValue
from dra_core.model.claims import AllocationResult, Claim, ClaimReference
from dra_core.model.devices import Device, DeviceId
from dra_core.model.health import Health
from dra_core.model.slices import Pool
from dra_core.names import DeviceName, DriverName, NodeName, PoolName
from dra_driver import deprecated

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry

FindDevices = Callable[[Collection[str]], Mapping[str, Mapping[DeviceId, Device]]]


@dataclass(frozen=True, slots=True)
class Option:
    """A setting of a driver, which users set with ``--option NAME=VALUE``."""

    #: The ``NAME`` that users write.
    name: str
    #: The value if the user sets none.
    default: str
    #: One line for ``--help``.
    help: str
    #: Gets the value as text, and must raise ``ValueError`` if it is not valid. The user sees its
    #: message, for example "option count='x' of profile 'gpu' is not valid: expected a whole number
    #: from 0 to 10000".
    check: Callable[[str], object] = str


@dataclass(frozen=True, slots=True)
class BindingConditionUpdate:
    """The new status of a binding condition or failure condition of an allocated device."""

    #: The claim to which the device is allocated.
    claim: ClaimReference
    #: The pool that has the device.
    pool: PoolName
    #: The name of the device in its pool.
    device: DeviceName
    #: The type of the condition.
    condition: str
    #: Whether its status becomes "True" or "False".
    met: bool
    #: One word in CamelCase, such as ``DeviceFound``.
    reason: str
    #: Details for people.
    message: str = ""


def _registry() -> CollectorRegistry:
    from prometheus_client import CollectorRegistry  # noqa: PLC0415 - `dra` imports profiles, too

    return CollectorRegistry()


def _start_thread(name: str, work: Callable[[], object]) -> None:
    threading.Thread(target=work, name=name, daemon=True).start()


@deprecated.context_members
@dataclass(frozen=True, slots=True)
class Context:
    """Settings and callbacks that the framework passes to a driver. Callbacks are thread-safe.

    ``node`` and ``folder`` are None with ``--no-node``. A driver that always needs a node should
    use ``node_name`` and ``plugin_dir`` instead: they are never None, and with ``--no-node`` the
    user gets a clear error message.
    """

    #: The name under which the driver publishes and registers.
    driver_name: DriverName
    #: The name of the node.
    node: NodeName | None
    #: The driver's own folder on the node, which survives restarts and reboots.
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
    #: The driver may call this when it learns of a fault or a recovery. The framework then calls
    #: ``health`` at once, instead of after ``--health-interval``.
    health_changed: Callable[[], None] = lambda: None
    #: Runs a function in a thread with this name, e.g. to watch the devices. It should return when
    #: ``stopping`` is set. If it raises an exception, the driver exits with status 1.
    start_thread: Callable[[str, Callable[[], object]], None] = _start_thread
    #: Set when the driver stops, after the last call of ``prepare`` and ``unprepare``. The driver
    #: waits 25 seconds for those that run.
    stopping: threading.Event = field(default_factory=threading.Event)
    #: Registers a function to call when the driver stops, after its threads have ended; the last
    #: one first. Together they have 5 seconds. Pods keep their devices, so release none.
    at_shutdown: Callable[[Callable[[], object]], None] = lambda _: None
    #: Metrics in this registry of prometheus-client are served at ``/metrics``.
    metrics: CollectorRegistry = field(default_factory=_registry)
    #: Returns the pods (``namespace/name``) that have devices of device plugins, by extended
    #: resource. None if the kubelet's folder ``pod-resources`` is not mounted; raises DraError.
    device_plugin_users: Callable[[], Mapping[str, Sequence[str]] | None] = lambda: None
    #: Call this in the constructor to learn which hardware other DRA drivers publish on the node.
    #: It returns a function for ``pools``, which takes UUIDs and PCI addresses, and returns for
    #: each the devices of other drivers that have it; it raises ApiError. After a change the
    #: framework calls ``pools``.
    watch_other_drivers: Callable[[], FindDevices] = lambda: lambda _: {}
    #: Changes with each boot of the machine; empty if it is unknown.
    boot_id: str = ""
    #: Returns whether the claim with this UID is prepared on the node, or is being prepared.
    #: Another instance of the driver, or ``dra state repair``, can end one without ``unprepare``.
    is_prepared: Callable[[str], bool] = lambda _: True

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
    """A driver for the devices of a node.

    Calls for different claims run at the same time, in threads. With ``SERIALIZE_CALLS = True`` in
    the class, only one ``prepare`` or ``unprepare`` runs on the node at a time. No method may be
    an ``async def``; call ``asyncio.run()`` in one that needs to await.
    """

    def prepare(
        self, claim: Claim, results: Sequence[AllocationResult]
    ) -> Sequence[ContainerEdits | PreparedDevice]:
        """Prepare the devices in ``results``; return the container edits of each, in order.

        To add data for the claim's status or for a metadata file, return a :class:`PreparedDevice`.

        The first call comes after the first call of ``pools`` has returned or raised.

        The framework may call this method again for a claim that is already prepared, for example
        after a reboot. If the driver cannot prepare a device, it must raise an exception. The owner
        of the pod sees the message of a :class:`~dra_core.errors.DraError`; the message of any
        other exception appears only in the driver's log.
        """

    def unprepare(self, claim: ClaimReference) -> None:
        """Undo ``prepare``. The driver must not raise an error if the claim is not prepared.

        If the method has another parameter named ``results``, it gets the results that ``prepare``
        got. They are empty if the claim is not prepared. If the claim's record was lost, they have
        at most the names of the devices. This method can be called before ``pools`` has returned.
        """


@runtime_checkable
class HealthSource(PoolSource, Protocol):
    """A :class:`Driver` that also knows whether its devices work."""

    def health(self) -> Mapping[str, Health] | Mapping[tuple[str, str], Health]:
        """Return the health of each device: by its name, or by the names of pool and device.

        A device that is left out is Unknown, and so are all while this method fails or hangs. A
        device that a claim still uses may be named even if ``pools`` no longer has it. It is not
        called before the first ``pools`` has returned or raised.
        """


class Profile(Protocol):
    """Describes and creates a driver that ``--profile`` selects. Usually the driver's class.

    It can also have the constant ``CONFIG``: the type of its parameters, as for
    :func:`configuration`. The framework checks the type at the start, and the parameters of each
    claim before ``prepare``. ``--admission-policy`` and ``dra lint`` check them by this type, too.
    """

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


class _DescribedDriver(PoolSource, Protocol):
    @property
    def OPTIONS(self) -> Sequence[Option]: ...  # noqa: N802

    @property
    def SUMMARY(self) -> str: ...  # noqa: N802

    @property
    def DRIVER_NAME(self) -> str: ...  # noqa: N802


#: A class that is a :class:`Profile`, told by its instances. On the class itself, pyright would
#: accept only constants that are annotated as ``ClassVar``.
DriverClass = Callable[[Context], _DescribedDriver]
