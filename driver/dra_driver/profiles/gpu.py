"""Profile ``gpu``: simulated GPUs.

Each GPU has a device file in ``/dev``, but no kernel driver. Opening the file always fails: the
error is ENXIO if the container may access the device, and EPERM if it may not.

A GPU fails when a file with its name is put into the folder ``gpu-faults`` of the driver, and
recovers when the file is removed. The text of the file is the message of the fault.
"""

from __future__ import annotations

import contextlib
import functools
import json
import re
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, ClassVar, Final, cast

from dra_driver import api
from dra_driver.profiles import simulation
from dra_driver.profiles.gpu_config import GpuConfig, Sharing

#: Major number of the device files. Linux reserves 120 for local and experimental use
#: (admin-guide/devices.txt), and container runtimes do not allow access to it by default.
_MAJOR: Final = 120
_COUNT_MAX: Final = 10_000
_NAME: Final = re.compile(r"gpu-([0-9]+)(-full|-partition-([0-9]{1,2}))?")
#: The steps in which claims share a capacity.
_UNITS: Final = {"memory": api.Quantity("1Gi"), "compute": api.Quantity(1)}
_RUNTIME_DIR: Final = "gpu-runtime"
_FAULTS_DIR: Final = "gpu-faults"
_FAILED: Final = api.DeviceTaint("gpu.example.com/failed", "NoExecute")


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


def _amounts(text: str) -> dict[str, api.Quantity]:
    pairs = [part.partition("=") for part in text.split(",") if part]
    if not all(re.fullmatch(r"cpu|memory|hugepages-\w+", name) and sign for name, sign, _ in pairs):
        raise ValueError("expected amounts such as cpu=100m,memory=64Mi")
    return {name: api.Quantity(amount) for name, _, amount in pairs}


@functools.lru_cache(maxsize=4)
def _overheads(of_pod: str, of_container: str) -> Mapping[str, api.NodeAllocatable]:
    pod, container = _amounts(of_pod), _amounts(of_container)
    return {
        name: api.NodeAllocatable(
            overhead=api.AllocatableOverhead(pod.get(name), container.get(name))
        )
        for name in pod | container
    }


@dataclass(frozen=True)
class _Part:
    """A device of each GPU: the whole GPU, or a partition. ``suffix`` ends its name."""

    suffix: str
    capacity: Mapping[str, api.Capacity]
    attributes: Mapping[str, api.AttributeValue] = field(default_factory=dict)
    counters: Mapping[str, api.Counter] = field(default_factory=dict)


@dataclass(frozen=True)
class _Layout:
    #: By suffix. The scheduler prefers those that come first.
    parts: Mapping[str, _Part]
    #: The counters of a GPU with partitions.
    whole: Mapping[str, api.Quantity] = field(default_factory=dict)


def _layout(options: Mapping[str, str]) -> _Layout:
    partitions, shared = int(options["partitions"]), simulation.yes(options["shared"])
    whole = {"memory": api.Quantity(options["memory"])}
    if partitions or shared:
        whole["compute"] = api.Quantity(100)

    def capacity(amounts: Mapping[str, api.Quantity]) -> dict[str, api.Capacity]:
        return {
            name: api.Capacity(amount, _policy(amount, _UNITS[name]) if shared else None)
            for name, amount in amounts.items()
        }

    def part(suffix: str, amounts: Mapping[str, api.Quantity], **more: int | bool) -> _Part:
        counters = {name: api.Counter(amount) for name, amount in amounts.items()}
        return _Part(suffix, capacity(amounts), {"partitionable": True, **more}, counters)

    if not partitions:
        return _Layout({"": _Part("", capacity(whole))})
    each = {name: _rounded(amount, _UNITS[name], partitions) for name, amount in whole.items()}
    parts = [part(f"-partition-{n}", each, partition=n) for n in range(partitions)]
    parts.append(part("-full", whole, full=True))
    return _Layout({item.suffix: item for item in parts}, whole)


def _rounded(amount: api.Quantity, unit: api.Quantity, parts: int = 1) -> api.Quantity:
    """Returns a part of the amount: in whole units, unless it is less than one."""
    part, step = amount.nanos // 10**9 // parts, unit.nanos // 10**9
    return api.Quantity.whole(part - part % step or part, unit.format)


def _policy(amount: api.Quantity, unit: api.Quantity) -> api.RequestPolicy:
    """A claim gets whole units, and all of them if it names no amount."""
    most = _rounded(amount, unit)
    if most <= unit:  # the API requires a step within the capacity
        return api.RequestPolicy(most, valid_values=(most,))
    return api.RequestPolicy(most, valid_range=api.RequestRange(unit, most, unit))


class GpuProfile:
    """Publishes the devices ``gpu-0``, ``gpu-1`` and so on, in a pool named after the Node."""

    SUMMARY: ClassVar[str] = "simulated GPUs"
    DRIVER_NAME: ClassVar[str] = "gpu.example.com"
    CONFIG: ClassVar[type] = GpuConfig
    OPTIONS: ClassVar[Sequence[api.Option]] = (
        api.Option(
            "count", "8", f"number of GPUs, 0 to {_COUNT_MAX}", simulation.number(_COUNT_MAX)
        ),
        api.Option("model", "SIM-100", "attribute 'model'", _short),
        api.Option(
            "driver-version", "1.0.0", "attribute 'driverVersion', a semantic version", _version
        ),
        api.Option(
            "uuid-seed", "", "any text; gives a second driver of this profile on a node other UUIDs"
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
        api.Option(
            "partitions",
            "0",
            "number of partitions of each GPU, which share its counters with the device gpu-N-full",
            simulation.number(16),
        ),
        api.Option(
            "shared",
            "no",
            "yes: claims share the capacities 'memory' and 'compute'",
            simulation.yes,
        ),
        api.Option(
            "pod-overhead",
            "",
            "what each pod with a GPU takes of the node, e.g. cpu=100m,memory=64Mi",
            _amounts,
        ),
        api.Option("container-overhead", "", "the same for each container with a GPU", _amounts),
        api.Option(
            "binding-condition",
            "",
            "condition that pods wait for, e.g. Ready; the attacher 'delay' sets it",
        ),
        simulation.NUMA,
        api.Option(
            "ring", "no", "yes: list attribute 'links', to the two neighbours", simulation.yes
        ),
        api.Option(
            "status", "no", "yes: claims get data about the GPU in their status", simulation.yes
        ),
        simulation.METADATA,
        simulation.VARIABLES,
    )

    def __init__(self, context: api.Context) -> None:
        self._context = context
        self._node = context.node_name

    def pools(self) -> Sequence[api.Pool]:
        options = self._context.options()
        indices, layout = range(int(options["count"])), _layout(options)
        devices = tuple(
            self._device(index, part, options)
            for index in indices
            for part in layout.parts.values()
        )
        counters = {name: api.Counter(amount) for name, amount in layout.whole.items()}
        sets = tuple(api.CounterSet(f"gpu-{i}-counters", counters) for i in indices if counters)
        return [api.Pool(self._node, devices, sets, current_name=self._current_name)]

    def _device(self, index: int, part: _Part, options: Mapping[str, str]) -> api.Device:
        condition = options["binding-condition"]
        consumed = api.CounterConsumption(f"gpu-{index}-counters", part.counters)
        return api.Device(
            name=f"gpu-{index}{part.suffix}",
            attributes=self._attributes(index, part, options),
            capacity=part.capacity,
            consumes_counters=(consumed,) if part.counters else (),
            allow_multiple_allocations=simulation.yes(options["shared"]) or None,
            node_allocatable=_overheads(options["pod-overhead"], options["container-overhead"]),
            binding_conditions=(condition,) if condition else (),
            binding_failure_conditions=(f"{condition}Failed",) if condition else (),
            taints=(_FAILED,) if index in _indices(options["failed"]) else (),
        )

    def _attributes(
        self, index: int, part: _Part, options: Mapping[str, str]
    ) -> dict[str, api.AttributeValue]:
        ring: dict[str, api.AttributeValue] = {}
        if simulation.yes(options["ring"]):  # link N is between the GPUs N and N + 1
            ring["links"] = tuple(sorted({index, (index - 1) % int(options["count"])}))
        return {
            "uuid": f"GPU-{self._uuid(index, options)}",
            "model": options["model"],
            "driverVersion": api.Version(options["driver-version"]),
            "index": index,
            **part.attributes,
            **ring,
            **simulation.place(index, options),
        }

    def _current_name(self, name: str) -> str | None:
        """After the option ``partitions`` has changed, a device in use takes its whole GPU."""
        options, match = self._context.options(), _NAME.fullmatch(name)
        if not match or int(match[1]) >= int(options["count"]):
            return None
        return f"gpu-{match[1]}{'-full' if int(options['partitions']) else ''}"

    def health(self) -> Mapping[str, api.Health]:
        options = self._context.options()
        healthy = api.Health("Healthy")
        found = {f"gpu-{index}": healthy for index in range(int(options["count"]))}
        for index in _indices(options["failed"]):
            found[f"gpu-{index}"] = api.Health("Unhealthy", "named in the option 'failed'")
        for path in (self._context.plugin_dir / _FAULTS_DIR).glob("gpu-*"):
            with contextlib.suppress(FileNotFoundError):
                text = path.read_text(errors="replace").strip() if path.is_file() else ""
                found[path.name] = _fault(options["fault-effect"], text or "simulated fault")
        parts = _layout(options).parts  # a GPU fails with all its partitions
        return {f"{name}{end}": state for name, state in found.items() for end in {"", *parts}}

    def _uuid(self, index: int, options: Mapping[str, str]) -> uuid.UUID:
        name = f"gpu-{index}.{self._node}"
        if options["uuid-seed"]:
            name += f"/{options['uuid-seed']}"
        return uuid.uuid5(uuid.NAMESPACE_DNS, name)

    def prepare(
        self, claim: api.Claim, results: Sequence[api.AllocationResult]
    ) -> Sequence[api.ContainerEdits | api.PreparedDevice]:
        return [self._prepare(claim, result, results) for result in results]

    def unprepare(self, claim: api.ClaimReference) -> None:
        """Does nothing, because ``prepare`` changes no device."""

    def _prepare(
        self,
        claim: api.Claim,
        result: api.AllocationResult,
        results: Sequence[api.AllocationResult],
    ) -> api.ContainerEdits | api.PreparedDevice:
        options = self._context.options()
        match, count = _NAME.fullmatch(result.device), int(options["count"])
        if not match or int(match[1]) >= count or result.pool != self._node:
            raise api.UnknownDevice(
                f"pool {result.pool!r} has no device {result.device!r} (this driver has {count} "
                f"GPUs in pool {self._node!r}); delete the pod to get another device allocated"
            )
        index, partition = int(match[1]), match[3]
        path, minor = f"/dev/sim-gpu{index}", index
        if partition is not None:
            path, minor = f"{path}p{partition}", index + _COUNT_MAX * (int(partition) + 1)
        name = f"GPU_DEVICE_{result.device.removeprefix('gpu-').upper().replace('-', '_')}"
        settings = functools.partial(self._settings, name, claim)
        edits = api.ContainerEdits(
            env={
                name: result.device,
                **simulation.share_variables(result, results, options, settings),
                **simulation.claim_variables("GPU", self._context, claim, result),
            },
            device_nodes=(api.DeviceNode(path, "c", _MAJOR, minor),),
            mounts=(
                api.Mount(
                    str(self._write_description(index, options)), f"/run/sim-gpu/gpu-{index}.json"
                ),
            ),
        )
        status, metadata = simulation.yes(options["status"]), simulation.yes(options["metadata"])
        if not (status or metadata):
            return edits
        part = _layout(options).parts.get(match[2] or "", _Part("", {}))
        data = {
            "uuid": {"string": f"GPU-{self._uuid(index, options)}"},
            "model": {"string": options["model"]},
            "driverVersion": {"version": options["driver-version"]},
        }
        return api.PreparedDevice(
            edits,
            data=data if status else None,
            metadata=self._attributes(index, part, options) if metadata else None,
        )

    def _settings(
        self, name: str, claim: api.Claim, result: api.AllocationResult
    ) -> dict[str, str]:
        sharing = api.configuration(claim, result, GpuConfig).sharing
        if sharing is None and simulation.like_example_driver(self._context.options()):
            sharing = Sharing("TimeSlicing")
        settings = sharing.variables() if sharing else {}
        for capacity in ("memory", "compute"):
            if (amount := simulation.consumed(result, capacity)) is not None:
                settings[capacity.upper()] = str(amount)
        return {f"{name}_{key}": value for key, value in settings.items()}

    def _write_description(self, index: int, options: Mapping[str, str]) -> Path:
        path = self._context.plugin_dir / _RUNTIME_DIR / f"gpu-{index}.json"
        text = json.dumps({"index": index, "uuid": f"GPU-{self._uuid(index, options)}"}) + "\n"
        try:
            if not path.exists() or path.read_bytes() != text.encode():
                path.parent.mkdir(mode=0o755, exist_ok=True)
                temporary = path.with_suffix(f".{uuid.uuid4().hex}.tmp")
                temporary.write_text(text)
                temporary.replace(path)
        except OSError as error:
            raise api.PreparationFailed(f"cannot write {path}: {error.strerror}") from error
        return path
