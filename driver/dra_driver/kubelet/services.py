"""The gRPC services that the kubelet calls: ``Registration`` and ``DRAPlugin`` (v1 and v1beta1)."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from types import ModuleType
from typing import Any, Final

import grpc
import grpc.aio
import structlog

from dra_core.errors import printable
from dra_core.model.claims import ClaimReference
from dra_core.names import ClaimUID, DriverName
from dra_driver.claims.preparer import KubeletDevice, Preparer
from dra_driver.claims.unpreparer import Unpreparer
from dra_driver.kubelet.unix_server import Register, target
from dra_protos import (
    dra_v1_pb2,
    dra_v1_pb2_grpc,
    dra_v1beta1_pb2,
    dra_v1beta1_pb2_grpc,
    pluginregistration_v1_pb2,
    pluginregistration_v1_pb2_grpc,
)

_log = structlog.get_logger(__name__)

#: The longest error message for one claim, in bytes. The kubelet rejects a response of over 4 MB,
#: which would fail all claims of the call.
_ERROR_MAX: Final = 16384

Context = grpc.aio.ServicerContext[Any, Any]

#: Versions of DRAPlugin; the kubelet uses the first one that it supports.
VERSIONS: Final = ("v1.DRAPlugin", "v1beta1.DRAPlugin")
#: Seconds that a call may take if the kubelet sets no deadline.
_DEFAULT_TIMEOUT: Final = 45.0
#: Seconds before a deadline that are reserved for sending the response.
_RESPONSE_MARGIN: Final = 1.0


class Registration(pluginregistration_v1_pb2_grpc.RegistrationServicer):
    """Serves the gRPC service ``Registration``, through which the kubelet finds the driver."""

    def __init__(
        self,
        driver: DriverName,
        endpoint: Path,
        extra_versions: Sequence[str] = (),
        on_registered: Callable[[], None] = lambda: None,
    ) -> None:
        self._on_registered = on_registered
        self._info = pluginregistration_v1_pb2.PluginInfo(
            type="DRAPlugin",
            name=driver,
            endpoint=str(endpoint),
            supported_versions=[*VERSIONS, *extra_versions],
        )
        self.registered = threading.Event()
        self.once_registered = threading.Event()

    def register(self, server: grpc.aio.Server) -> None:
        pluginregistration_v1_pb2_grpc.add_RegistrationServicer_to_server(self, server)

    async def GetInfo(
        self, request: pluginregistration_v1_pb2.InfoRequest, context: Context
    ) -> pluginregistration_v1_pb2.PluginInfo:
        """Describe the plugin to the kubelet, which waits only one second for the response."""
        return self._info

    async def NotifyRegistrationStatus(
        self, request: pluginregistration_v1_pb2.RegistrationStatus, context: Context
    ) -> pluginregistration_v1_pb2.RegistrationStatusResponse:
        """Record whether the kubelet accepted the driver.

        This method must not raise an exception, or the kubelet would deregister the driver.
        """
        if request.plugin_registered:
            _log.info("registered with the kubelet", driver=self._info.name)
            self.registered.set()
            self.once_registered.set()
            self._on_registered()
        else:
            _log.error(
                "registration rejected by the kubelet, which will retry",
                driver=self._info.name,
                error=request.error,
            )
            self.registered.clear()
        return pluginregistration_v1_pb2.RegistrationStatusResponse()


class DraPlugin:
    """Serves v1 or v1beta1 of the gRPC service ``DRAPlugin``. Only v1 has ``share_id``."""

    def __init__(
        self,
        preparer: Preparer,
        unpreparer: Unpreparer,
        messages: ModuleType,
        *,
        has_share_id: bool,
    ) -> None:
        self._preparer = preparer
        self._unpreparer = unpreparer
        self._messages: Any = messages
        self._has_share_id = has_share_id

    async def NodePrepareResources(self, request: Any, context: Context) -> Any:
        """Prepare the claims. Failures are reported per claim, never as a gRPC error."""
        with _tracked_call(context) as (timeout, is_active):
            results = await self._preparer.prepare(_references(request), timeout, is_active)
        response = self._messages.NodePrepareResourcesResponse()
        for uid, result in results.items():
            claim_response = response.claims[uid]
            claim_response.error = printable(result.error, _ERROR_MAX)
            claim_response.devices.extend(self._device(device) for device in result.value or ())
        return response

    async def NodeUnprepareResources(self, request: Any, context: Context) -> Any:
        with _tracked_call(context) as (timeout, is_active):
            results = await self._unpreparer.unprepare(_references(request), timeout, is_active)
        response = self._messages.NodeUnprepareResourcesResponse()
        for uid, result in results.items():
            response.claims[uid].error = printable(result.error, _ERROR_MAX)
        return response

    def _device(self, prepared: KubeletDevice) -> Any:
        result = prepared.result
        device = self._messages.Device(
            request_names=[result.main_request],
            pool_name=result.pool,
            device_name=result.device,
            cdi_device_ids=list(prepared.cdi_devices),
        )
        if self._has_share_id and result.share_id is not None:
            device.share_id = result.share_id
        return device


class _V1(DraPlugin, dra_v1_pb2_grpc.DRAPluginServicer):
    pass


class _V1beta1(DraPlugin, dra_v1beta1_pb2_grpc.DRAPluginServicer):
    pass


def dra_services(preparer: Preparer, unpreparer: Unpreparer) -> list[Register]:
    v1 = _V1(preparer, unpreparer, dra_v1_pb2, has_share_id=True)
    v1beta1 = _V1beta1(preparer, unpreparer, dra_v1beta1_pb2, has_share_id=False)
    return [
        lambda server: dra_v1_pb2_grpc.add_DRAPluginServicer_to_server(v1, server),
        lambda server: dra_v1beta1_pb2_grpc.add_DRAPluginServicer_to_server(v1beta1, server),
    ]


def check_service(path: Path, timeout: float = 2.0) -> str:
    """Call ``DRAPlugin`` on the socket ``path``. Returns an error message, or "" on success."""
    with grpc.insecure_channel(target(path)) as channel:
        stub = dra_v1_pb2_grpc.DRAPluginStub(channel)
        try:
            stub.NodeUnprepareResources(dra_v1_pb2.NodeUnprepareResourcesRequest(), timeout=timeout)
        except grpc.RpcError as error:
            return f"no answer on {path} within {timeout:g} s: {error.code().name}"
    return ""


def _references(request: Any) -> list[ClaimReference]:
    return [ClaimReference(c.namespace, c.name, ClaimUID(c.uid)) for c in request.claims]


@contextlib.contextmanager
def _tracked_call(context: Context) -> Iterator[tuple[float, Callable[[], bool]]]:
    """Yields the seconds left for a call, and a function that says whether it still goes on.

    gRPC cancels the handler when the kubelet gives up.
    """
    seconds_left = context.time_remaining()  # None if the kubelet sets no deadline
    timeout = max(0.1, (seconds_left or _DEFAULT_TIMEOUT) - _RESPONSE_MARGIN)
    is_active = True
    try:
        yield timeout, lambda: is_active
    finally:
        is_active = False
