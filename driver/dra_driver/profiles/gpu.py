"""Profile ``gpu``: simulated GPUs.

Each GPU has a device file in ``/dev``, but no kernel driver. Opening the file always fails: the
error is ENXIO if the container may access the device, and EPERM if it may not.

A GPU fails when a file with its name is put into the folder ``gpu-faults`` of the driver, and
recovers when the file is removed. The text of the file is the message of the fault.
"""

from __future__ import annotations

import contextlib
import json
import uuid
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, ClassVar, Final, cast

from dra_driver import api

#: Major number of the device files. Linux reserves 120 for local and experimental use
#: (admin-guide/devices.txt), and container runtimes do not allow access to it by default.
_MAJOR: Final = 120
_COUNT_MAX: Final = 10_000
_RUNTIME_DIR: Final = "gpu-runtime"
_FAULTS_DIR: Final = "gpu-faults"
_FAILED: Final = api.DeviceTaint("gpu.example.com/failed", "NoExecute")


def _count(text: str) -> int:
    count = int(text) if text.isascii() and text.isdigit() else -1
    if not 0 <= count <= _COUNT_MAX:
        raise ValueError(f"expected a whole number from 0 to {_COUNT_MAX}")
    return count


def _short(text: str) -> str:
    if not 0 < len(text.encode()) <= 64:
        raise ValueError("expected 1 to 64 bytes of text")
    return text


def _version(text: str) -> str:
    if not api.is_semantic_version(_short(text)):
        raise ValueError("expected a semantic version such as 1.2.3")
    return text


def _indices(text: str) -> frozenset[int]:
    parts = text.split(",") if text else []
    if not all(part.isascii() and part.isdigit() and len(part) <= 5 for part in parts):
        raise ValueError("expected indices separated by commas, such as 0,3")
    return frozenset(map(int, parts))


def _fault(effect: str, message: str = "") -> api.Health:
    try:
        return api.Health("Unhealthy", message, cast("Any", effect or None), "simulated")
    except api.InvalidValue as error:
        raise ValueError("expected NoSchedule, NoExecute, None, or nothing") from error


class GpuProfile:
    """Publishes the devices ``gpu-0``, ``gpu-1`` and so on, in a pool named after the Node."""

    SUMMARY: ClassVar[str] = "simulated GPUs"
    DRIVER_NAME: ClassVar[str] = "gpu.example.com"
    OPTIONS: ClassVar[Sequence[api.Option]] = (
        api.Option("count", "8", f"number of GPUs, 0 to {_COUNT_MAX}", _count),
        api.Option("model", "SIM-100", "attribute 'model'", _short),
        api.Option(
            "driver-version", "1.0.0", "attribute 'driverVersion', a semantic version", _version
        ),
        api.Option("memory", "80Gi", "capacity 'memory', a quantity", api.Quantity.parse),
        api.Option(
            "failed",
            "",
            "indices of GPUs with the taint gpu.example.com/failed:NoExecute",
            _indices,
        ),
        api.Option(
            "fault-effect",
            "NoSchedule",
            f"effect of the taint of a GPU with a file in {_FAULTS_DIR}; empty for no taint",
            _fault,
        ),
    )

    def __init__(self, context: api.Context) -> None:
        self._context = context
        self._node = context.node_name

    def pools(self) -> Sequence[api.Pool]:
        options = self._context.options()
        devices = tuple(self._device(i, options) for i in range(_count(options["count"])))
        return [api.Pool(api.PoolName(self._node), devices)]

    def _device(self, index: int, options: Mapping[str, str]) -> api.Device:
        return api.Device(
            name=api.DeviceName(f"gpu-{index}"),
            attributes={
                "uuid": f"GPU-{self._uuid(index)}",
                "model": options["model"],
                "driverVersion": api.Version(options["driver-version"]),
                "index": index,
            },
            capacity={"memory": api.Capacity.of(options["memory"])},
            taints=(_FAILED,) if index in _indices(options["failed"]) else (),
        )

    def health(self) -> Mapping[str, api.Health]:
        options = self._context.options()
        healthy = api.Health("Healthy")
        found = {f"gpu-{index}": healthy for index in range(_count(options["count"]))}
        for index in _indices(options["failed"]):
            found[f"gpu-{index}"] = api.Health("Unhealthy", "named in the option 'failed'")
        for path in (self._context.plugin_dir / _FAULTS_DIR).glob("gpu-*"):
            with contextlib.suppress(FileNotFoundError):
                text = path.read_text(errors="replace").strip() if path.is_file() else ""
                found[path.name] = _fault(options["fault-effect"], text or "simulated fault")
        return found

    def _uuid(self, index: int) -> uuid.UUID:
        return uuid.uuid5(uuid.NAMESPACE_DNS, f"gpu-{index}.{self._node}")

    def prepare(
        self, claim: api.Claim, results: Sequence[api.AllocationResult]
    ) -> Sequence[api.ContainerEdits]:
        return [self._edits(self._index(result)) for result in results]

    def unprepare(self, claim: api.ClaimReference) -> None:
        """Does nothing, because ``prepare`` changes no device."""

    def _index(self, result: api.AllocationResult) -> int:
        prefix, _, digits = result.device.partition("-")
        count = _count(self._context.options()["count"])
        known = prefix == "gpu" and digits.isascii() and digits.isdigit() and int(digits) < count
        if not known or str(result.pool) != self._node:
            raise api.UnknownDevice(
                f"pool {result.pool!r} has no device {result.device!r} (this driver has {count} "
                f"GPUs in pool {self._node!r}); delete the pod to get another device allocated"
            )
        return int(digits)

    def _edits(self, index: int) -> api.ContainerEdits:
        description = self._write_description(index)
        return api.ContainerEdits(
            env={f"GPU_DEVICE_{index}": f"gpu-{index}"},
            device_nodes=(api.DeviceNode(f"/dev/sim-gpu{index}", "c", _MAJOR, index),),
            mounts=(api.Mount(str(description), f"/run/sim-gpu/gpu-{index}.json"),),
        )

    def _write_description(self, index: int) -> Path:
        path = self._context.plugin_dir / _RUNTIME_DIR / f"gpu-{index}.json"
        try:
            if not path.exists():
                text = json.dumps({"index": index, "uuid": f"GPU-{self._uuid(index)}"}) + "\n"
                path.parent.mkdir(mode=0o755, exist_ok=True)
                temporary = path.with_suffix(f".{uuid.uuid4().hex}.tmp")
                temporary.write_text(text)
                temporary.replace(path)
        except OSError as error:
            raise api.PreparationFailed(f"cannot write {path}: {error.strerror}") from error
        return path
