"""Registers the drivers of one node and calls them."""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import grpc
import grpc.aio
import structlog

from dra_core import names
from dra_core.errors import InvalidValue, PreparationFailed
from dra_core.schema import behaviours
from dra_protos import (
    dra_v1_pb2,
    dra_v1_pb2_grpc,
    dra_v1beta1_pb2,
    dra_v1beta1_pb2_grpc,
    pluginregistration_v1_pb2,
    pluginregistration_v1_pb2_grpc,
)
from dra_sandbox.client import JSON
from dra_sandbox.kubelet.health import HealthCache

_log = structlog.get_logger(__name__)

#: Seconds between scans of ``registry``; timeouts of calls for a registration and for a claim.
_SCAN_INTERVAL, _REGISTRATION_TIMEOUT, _CLAIM_TIMEOUT = 0.1, 5.0, 45.0
#: An absolute path that stays the same when it is read as a URL.
_PLAIN_PATH: Final = re.compile(r"/(?!/)[^%?#\x00-\x1f\x7f]*")
#: Supported services of drivers, newest first. Their messages have the same fields.
SERVICES: Final[Mapping[str, tuple[Any, Any]]] = {
    "v1.DRAPlugin": (dra_v1_pb2, dra_v1_pb2_grpc.DRAPluginStub),
    "v1beta1.DRAPlugin": (dra_v1beta1_pb2, dra_v1beta1_pb2_grpc.DRAPluginStub),
}


@dataclass(frozen=True, slots=True)
class PreparedDevice:
    requests: frozenset[str]
    cdi_ids: tuple[str, ...]
    #: Driver, pool and device.
    id: tuple[str, str, str]


@dataclass(slots=True)
class _Plugin:
    name: str
    messages: Any
    stub: Any
    channel: grpc.aio.Channel
    #: Inode and ctime of the registration socket.
    identity: tuple[int, int]
    #: Reads the health of its devices.
    watching: asyncio.Task[None]

    def is_connected(self) -> bool:
        return self.channel.get_state(try_to_connect=True) is grpc.ChannelConnectivity.READY


class Plugins:
    """Registers the drivers that have a socket in the folder ``registry``, and calls them.

    The callback ``changed`` gets a driver's name and whether it is usable now: an instance of it is
    registered and connected. A driver that has crashed stays registered, since its socket remains.
    """

    def __init__(
        self, registry: Path, changed: Callable[[str, bool], None], health: HealthCache, minor: int
    ) -> None:
        self._minor = minor
        self._health = health
        self._registry = registry
        self._changed = changed
        self._plugins: dict[Path, _Plugin] = {}
        self._unsupported: dict[Path, tuple[int, int]] = {}
        #: Whether each driver was usable at the last scan.
        self._usable: dict[str, bool] = {}
        self._scanning = asyncio.Lock()

    async def run(self) -> None:
        try:
            while True:
                await self.scan()
                await asyncio.sleep(_SCAN_INTERVAL)
        finally:
            for plugin in self._plugins.values():
                plugin.watching.cancel()
                await plugin.channel.close()

    async def scan(self) -> None:
        """Register the drivers that have started since the last scan."""
        async with self._scanning:
            await self._scan()

    async def _scan(self) -> None:
        found = sockets(self._registry)
        for path, plugin in list(self._plugins.items()):
            if found.get(path) != plugin.identity:
                del self._plugins[path]
                plugin.watching.cancel()
                _log.info("driver unregistered", driver=plugin.name, socket=str(path))
                await plugin.channel.close()  # as a kubelet does; it ends the running calls
        for path, identity in found.items():
            if path not in self._plugins and self._unsupported.get(path) != identity:
                await self._register(path, identity)
        self._report_changes()

    def _report_changes(self) -> None:
        for driver in {*self._usable, *(plugin.name for plugin in self._plugins.values())}:
            plugin = self._find(driver)
            usable = plugin is not None and plugin.is_connected()
            if usable is not self._usable.get(driver):
                self._usable[driver] = usable
                self._changed(driver, usable)

    async def _register(self, path: Path, identity: tuple[int, int]) -> None:
        messages = pluginregistration_v1_pb2
        async with grpc.aio.insecure_channel(f"unix:{path}") as channel:
            stub: Any = pluginregistration_v1_pb2_grpc.RegistrationStub(channel)
            try:
                info = await stub.GetInfo(messages.InfoRequest(), timeout=_REGISTRATION_TIMEOUT)
                version = next((v for v in SERVICES if v in info.supported_versions), None)
                problem = unsupported(info, self._minor)
                status = messages.RegistrationStatus(plugin_registered=not problem, error=problem)
                await stub.NotifyRegistrationStatus(status, timeout=_REGISTRATION_TIMEOUT)
            except grpc.aio.AioRpcError as error:
                _log.debug(
                    "failed to register driver, will retry", socket=str(path), error=error.details()
                )
                return
        if version is None or problem:
            self._unsupported[path] = identity
            _log.warning("plugin not registered", socket=str(path), error=problem)
            return
        generated, stub_type = SERVICES[version]
        service = grpc.aio.insecure_channel(f"unix:{info.endpoint or path}")
        watching = asyncio.create_task(
            self._health.watch(info.name, service, info.supported_versions)
        )
        self._plugins[path] = _Plugin(
            info.name, generated, stub_type(service), service, identity, watching
        )
        _log.info("driver registered", driver=info.name, service=version)

    def _find(self, driver: str) -> _Plugin | None:
        """Returns the newest instance that is connected, or else the newest one.

        During a rolling update two are registered.
        """
        found = [plugin for plugin in self._plugins.values() if plugin.name == driver]
        found = [plugin for plugin in found if plugin.is_connected()] or found
        return found[-1] if found else None

    def _registered(self, driver: str) -> _Plugin:
        plugin = self._find(driver)
        if plugin is None:
            raise PreparationFailed(f"DRA driver {driver} is not registered")
        return plugin

    def check_registered(self, driver: str) -> None:
        """Raises PreparationFailed if the driver is not registered."""
        self._registered(driver)

    async def prepare(self, driver: str, claim: JSON) -> tuple[PreparedDevice, ...]:
        """Call NodePrepareResources. Raises PreparationFailed with the driver's error."""
        prepared = await self._call(driver, "NodePrepareResources", claim)
        return tuple(
            PreparedDevice(
                frozenset(device.request_names),
                tuple(device.cdi_device_ids),
                (driver, device.pool_name, device.device_name),
            )
            for device in prepared.devices
        )

    async def unprepare(self, driver: str, claim: JSON) -> None:
        """Call NodeUnprepareResources. Raises PreparationFailed with the driver's error."""
        await self._call(driver, "NodeUnprepareResources", claim)

    async def _call(self, driver: str, method: str, claim: JSON) -> Any:
        metadata = claim["metadata"]
        plugin = self._registered(driver)
        uid = metadata["uid"]
        reference = plugin.messages.Claim(
            namespace=metadata["namespace"], name=metadata["name"], uid=uid
        )
        request = getattr(plugin.messages, f"{method}Request")(claims=[reference])
        try:
            responses = (await getattr(plugin.stub, method)(request, timeout=_CLAIM_TIMEOUT)).claims
        except grpc.aio.AioRpcError as error:
            raise PreparationFailed(f"{driver}: {method}: {error.details()}") from error
        except asyncio.CancelledError:
            if (task := asyncio.current_task()) and task.cancelling():
                raise
            # Closing a channel cancels its calls, which must not end the pod's task.
            raise PreparationFailed(f"{driver}: {method}: the driver was unregistered") from None
        if uid not in responses:
            raise PreparationFailed(f"{driver}: {method}: no response for claim {uid}")
        if responses[uid].error:
            raise PreparationFailed(f"{driver}: {responses[uid].error}")
        return responses[uid]


def unsupported(info: Any, minor: int) -> str:
    """Returns why a plugin with this PluginInfo is not registered, or ""."""
    if info.type != "DRAPlugin":
        return f"plugins of type {info.type!r} are not supported, only DRAPlugin"
    if SERVICES.keys().isdisjoint(info.supported_versions):
        return f"unsupported DRAPlugin versions: {list(info.supported_versions)}"
    if behaviours.KUBELET_CHECKS_REGISTRATION.applies_to(minor):
        return _invalid_name_or_endpoint(info.name, info.endpoint)
    return ""


def _invalid_name_or_endpoint(name: str, endpoint: str) -> str:
    try:
        names.check_driver_name(name.lower())
        names.check_socket_path("endpoint", endpoint)
    except InvalidValue as error:
        return str(error)
    if endpoint and not _PLAIN_PATH.fullmatch(endpoint):
        return f"endpoint {endpoint!r} must be an absolute path, without unix:, %, ? or #"
    return ""


def sockets(folder: Path) -> dict[Path, tuple[int, int]]:
    """Returns the inode and ctime of each socket. The caller uses them to detect restarts."""
    found = {}
    for path in folder.glob("*"):  # empty if the folder is missing
        with contextlib.suppress(FileNotFoundError):
            status = path.lstat()
            if path.is_socket():
                found[path] = (status.st_ino, status.st_ctime_ns)
    return found
