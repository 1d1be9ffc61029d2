"""The gRPC service ``DRAResourceHealth`` (v1 and v1alpha1), which the kubelet watches."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Any, Final

from dra_core.errors import printable
from dra_core.model.health import Health
from dra_driver.kubelet.unix_server import Register
from dra_protos import (
    dra_health_v1_pb2,
    dra_health_v1_pb2_grpc,
    dra_health_v1alpha1_pb2,
    dra_health_v1alpha1_pb2_grpc,
)

VERSIONS: Final = ("v1.DRAResourceHealth", "v1alpha1.DRAResourceHealth")
#: The longest health message that the kubelet keeps, in bytes.
_MESSAGE_MAX: Final = 1024
#: The most devices in one response, so that it stays within gRPC's limit of 4 MB.
_DEVICES_MAX: Final = 2000

#: Yields the health of all devices, by pool and name, until the driver stops.
Watch = Callable[[], AsyncIterator[Mapping[tuple[str, str], Health]]]


class _HealthService:
    """Streams the health of devices to the kubelet, in one version of ``DRAResourceHealth``."""

    def __init__(self, watch: Watch, messages: Any) -> None:
        self._watch = watch
        self._messages = messages

    async def NodeWatchResources(self, *_: object) -> AsyncIterator[Any]:  # noqa: N802
        async for states in self._watch():
            devices = [self._device(*key, health) for key, health in states.items()]
            for start in range(0, len(devices) or 1, _DEVICES_MAX):
                part = devices[start : start + _DEVICES_MAX]
                yield self._messages.NodeWatchResourcesResponse(devices=part)

    def _device(self, pool: str, name: str, health: Health) -> Any:
        return self._messages.DeviceHealth(
            device={"pool_name": printable(pool), "device_name": printable(name)},
            health=health.state.upper(),
            last_updated_time=int(time.time()),
            message=printable(health.message, _MESSAGE_MAX),
        )


def health_services(watch: Watch) -> list[Register]:
    v1: Any = _HealthService(watch, dra_health_v1_pb2)
    v1alpha1: Any = _HealthService(watch, dra_health_v1alpha1_pb2)
    add_v1 = dra_health_v1_pb2_grpc.add_DRAResourceHealthServicer_to_server
    add_v1alpha1 = dra_health_v1alpha1_pb2_grpc.add_DRAResourceHealthServicer_to_server
    return [lambda server: add_v1(v1, server), lambda server: add_v1alpha1(v1alpha1, server)]
