"""The file format in which a driver records each prepared claim, to survive crashes and reboots.

A checkpoint has two lines. The first holds the format version and a checksum of the second. The
second holds the data as JSON. The checksum covers the stored bytes, so verifying it does not depend
on which fields a release knows. Unknown fields are kept.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final

from dra_core import times, wire
from dra_core.claims.device_details import NO_DETAILS, Details
from dra_core.claims.exclusivity import Hardware
from dra_core.errors import InvalidObject
from dra_core.model.claims import Claim
from dra_core.model.devices import DeviceId
from dra_core.model.objects import EMPTY, empty_map
from dra_core.model.slices import Nodes
from dra_core.names import DriverName
from dra_core.wire import JSON, model_codecs

#: New fields do not change the version. A release that writes the next version must come after a
#: release that can read it.
VERSION: Final = 1
_compact: Final = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """The on-disk state of a claim that the driver has prepared or is preparing.

    ``boot_id`` is the node's boot ID at the time of preparation. ``cdi`` is the claim's CDI
    document, which is empty until the claim is prepared. ``hardware`` says what the claim's devices
    consume, as far as that is known. A checkpoint is ``unconfirmed`` while no container can have
    its devices, after a reboot for example, and the API server has not said whether the claim
    exists. ``details`` are what ``prepare`` has returned for the claim's status and metadata files.
    """

    claim: Claim
    boot_id: str = ""
    cdi: Mapping[str, Any] = empty_map()
    unknown: Mapping[str, Any] = empty_map()
    hardware: Mapping[DeviceId, Hardware] = empty_map()
    unconfirmed: bool = False
    details: Details = NO_DETAILS
    #: :func:`allocated_at` at the kubelet's last call, if the claim skips unprepare. The timestamp
    #: in ``claim`` can be older than the running pod's, in a checkpoint that lacks this field.
    allocated_at: str = ""
    #: Caches the JSON of fields. Copies of a checkpoint share it, so two writes convert only once.
    converted: dict[str, tuple[object, str]] = field(
        default_factory=dict, compare=False, repr=False
    )


def skips_unprepare(claim: Claim, driver: DriverName) -> bool:
    """Whether no kubelet will unprepare the claim: all devices of the driver have to say so."""
    for result in claim.results_of(driver):
        if {"*", "NodeUnprepareResources"}.isdisjoint(result.skip_node_operations):
            return False
    return True


def has_allocation(checkpoint: Checkpoint, claim: Claim, driver: DriverName) -> bool:
    """Whether the claim's devices, configuration and node are still those of the checkpoint."""
    return _allocation(checkpoint.claim, driver) == _allocation(claim, driver)


def _allocation(claim: Claim, driver: DriverName) -> tuple[object, ...]:
    found = claim.allocation
    return claim.results_of(driver), found and (found.devices.config, found.node_selector)


def allocated_at(claim: Claim) -> str:
    """Tells allocations of the same devices apart. Empty if the scheduler has set no timestamp."""
    timestamp = claim.allocation.allocation_timestamp if claim.allocation else None
    if timestamp is None:
        return ""
    return times.text(timestamp)


def new(claim: Claim, boot_id: str, old: Checkpoint | None = None) -> Checkpoint:
    """Returns the checkpoint to write to disk before the driver prepares a claim.

    If the claim was prepared before, the unknown fields of its ``old`` checkpoint are kept.
    """
    metadata = claim.metadata
    others = {k: v for k, v in metadata.unknown.items() if k != "managedFields"}
    stored = replace(claim, metadata=replace(metadata, unknown=others))
    return Checkpoint(stored, boot_id, unknown=old.unknown if old else EMPTY)


def encode(checkpoint: Checkpoint) -> bytes:
    parts = [_once(checkpoint, "claim", wire.write)]
    if checkpoint.hardware:
        parts.append(_once(checkpoint, "hardware", _all_hardware_to_json))
    data = {**checkpoint.unknown, "bootID": checkpoint.boot_id, "cdi": dict(checkpoint.cdi)}
    if checkpoint.unconfirmed:
        data["unconfirmed"] = True
    if checkpoint.allocated_at:
        data["allocatedAt"] = checkpoint.allocated_at
    if checkpoint.details.generation:
        details = {
            "devices": checkpoint.details.devices,
            "generation": checkpoint.details.generation,
        }
        data["details"] = {**details, "of": _preparation(checkpoint.boot_id, checkpoint.cdi)}
    body = f"{{{','.join(parts)},{_compact(data)[1:]}"
    checksum = hashlib.sha256(body.encode()).hexdigest()
    return f'{{"version": {VERSION}, "sha256": "{checksum}"}}\n{body}\n'.encode()


def _once(checkpoint: Checkpoint, name: str, convert: Callable[[Any], object]) -> str:
    value, known = getattr(checkpoint, name), checkpoint.converted.get(name)
    if known is None or known[0] is not value:
        known = checkpoint.converted[name] = value, f'"{name}":{_compact(convert(value))}'
    return known[1]


def _all_hardware_to_json(found: Mapping[DeviceId, Hardware]) -> list[JSON]:
    return [
        {"driver": device.driver, "pool": device.pool, **hardware_to_json(hardware)}
        for device, hardware in found.items()
    ]


def decode(content: bytes) -> Checkpoint:
    """Parses a claim checkpoint. Raises InvalidObject if it is damaged or of an unknown version."""
    first, _, rest = content.partition(b"\n")
    try:
        header = json.loads(first)
        version, checksum = header["version"], header["sha256"]
    except (ValueError, KeyError, TypeError, RecursionError) as error:
        raise InvalidObject(
            "the first line of the checkpoint is not JSON with version and sha256"
        ) from error
    if version != VERSION:
        raise InvalidObject(
            f"the checkpoint has version {version!r}, but this release reads only {VERSION}"
        )
    body = rest.removesuffix(b"\n")
    if hashlib.sha256(body).hexdigest() != checksum:
        raise InvalidObject("the checksum does not match the content of the checkpoint")
    try:
        data = json.loads(body)
        listed = [(item, hardware_from_json(item)) for item in data.pop("hardware", None) or ()]
        details = _details(data.pop("details", None), data.get("bootID") or "", data.get("cdi"))
        return Checkpoint(
            details=details,
            claim=wire.claim_from_json(data.pop("claim")),
            boot_id=data.pop("bootID", None) or "",
            cdi=data.pop("cdi", None) or {},
            hardware={DeviceId(i["driver"], i["pool"], h.device.name): h for i, h in listed},
            unconfirmed=data.pop("unconfirmed", None) is True,
            allocated_at=data.pop("allocatedAt", None) or "",
            unknown=data,
        )
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise InvalidObject(f"the content of the checkpoint is not valid: {error!r}") from error


def _preparation(boot_id: str, cdi: Mapping[str, Any] | None) -> str:
    return hashlib.sha256(json.dumps([boot_id, dict(cdi or {})]).encode()).hexdigest()[:16]


def _details(data: JSON | None, boot_id: str, cdi: JSON | None) -> Details:
    """A release that knows no details keeps the old ones when it prepares the claim again."""
    if not data:
        return NO_DETAILS
    current = data["of"] == _preparation(boot_id, cdi)
    return Details(tuple(map(dict, data["devices"] if current else ())), int(data["generation"]))


def hardware_to_json(hardware: Hardware) -> JSON:
    nodes = hardware.nodes
    return {
        "device": wire.device_to_json(hardware.device),
        "sharedCounters": [model_codecs.COUNTER_SET.write(item) for item in hardware.counter_sets],
        "nodes": nodes.value
        if isinstance(nodes, Nodes)
        else model_codecs.NODE_SELECTOR.write(nodes),
    }


def hardware_from_json(data: Mapping[str, Any]) -> Hardware:
    nodes = data["nodes"]
    return Hardware(
        wire.device_from_json(data["device"]),
        tuple(
            model_codecs.COUNTER_SET.read(item, "sharedCounters") for item in data["sharedCounters"]
        ),
        Nodes(nodes) if isinstance(nodes, str) else model_codecs.NODE_SELECTOR.read(nodes, "nodes"),
    )
