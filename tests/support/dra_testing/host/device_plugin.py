"""A device plugin that gives containers device nodes, as generic-device-plugin does.

Its few messages have only strings and nested messages, so they are encoded by hand.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

_ONE_BYTE = 127


def _field(number: int, value: str | bytes) -> bytes:
    data = value.encode() if isinstance(value, str) else value
    assert len(data) <= _ONE_BYTE
    return bytes([number << 3 | 2, len(data)]) + data


class DevicePlugin:
    """Offers the node ``path`` ``count`` times as ``resource`` to the kubelet of ``folder``."""

    def __init__(self, folder: Path, resource: str, path: str, count: int = 1) -> None:
        self._stopped = threading.Event()
        devices = b"".join(
            _field(1, _field(1, str(n)) + _field(2, "Healthy")) for n in range(count)
        )
        spec = _field(1, path) + _field(2, path) + _field(3, "mrw")
        variable = _field(1, "FROM_PLUGIN") + _field(2, "yes")

        def watch(*_: object) -> Iterator[bytes]:
            yield devices
            self._stopped.wait()

        methods = {
            "GetDevicePluginOptions": grpc.unary_unary_rpc_method_handler(lambda *_: b""),
            "ListAndWatch": grpc.unary_stream_rpc_method_handler(watch),
            "Allocate": grpc.unary_unary_rpc_method_handler(
                lambda *_: _field(1, _field(1, variable) + _field(3, spec))
            ),
        }
        service = grpc.method_handlers_generic_handler("v1beta1.DevicePlugin", methods)
        self._server = grpc.server(ThreadPoolExecutor(4), [service])
        endpoint = f"{resource.rpartition('/')[2]}.sock"
        self._server.add_insecure_port(f"unix:{folder / endpoint}")
        self._server.start()
        options = [("grpc.default_authority", "localhost")]
        with grpc.insecure_channel(f"unix:{folder / 'kubelet.sock'}", options) as channel:
            request = _field(1, "v1beta1") + _field(2, endpoint) + _field(3, resource)
            channel.unary_unary("/v1beta1.Registration/Register")(request, timeout=30.0)

    def stop(self) -> None:
        stopped = self._server.stop(0)
        self._stopped.set()
        stopped.wait()
