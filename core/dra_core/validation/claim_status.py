"""Validation of status updates of ResourceClaims: allocation, reservations, device status."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping
from typing import Any, Final

from dra_core.model.claims import DEVICES_MAX, PODS_MAX
from dra_core.schema import types
from dra_core.schema.servers import Server
from dra_core.validation import (
    claims,
    configurations,
    device_parts,
    gates,
    metadata,
    names,
    requests,
    version_138,
)
from dra_core.validation.node_selectors import node_selector
from dra_core.validation.problems import (
    Path,
    Problem,
    Problems,
    check_choice,
    check_items,
    check_unique,
    forbidden,
    invalid,
    required,
    too_long,
    unique,
)

CONFIG_MAX: Final = 64
IPS_MAX: Final = 16
INTERFACE_MAX: Final = 256
HARDWARE_MAX: Final = 128
SOURCES: Final = ["FromClaim", "FromClass"]
_STATUS: Final = Path("status")

Object = Mapping[str, Any]


def validate_status_update(
    new: Object, old: Object, server: Server, *, admin_namespace: bool = False
) -> list[Problem]:
    """Validates an update of a ResourceClaim's status.

    Like the API server, ignores changes to the spec and metadata. Does not check the RBAC
    permissions that some parts of the status need.
    """
    if wrong := gates.wrong_types(claims.CLAIM, {**new, "spec": None}, old, server=server):
        return wrong
    stored = gates.drop_disabled(claims.CLAIM, new, old, server, subresource="status")
    status, spec = stored["status"], stored["spec"]
    before = gates.read(claims.CLAIM, old, server)[0]["status"]
    meta = gates.metadata_of(old)
    known = requests.references(spec["devices"])
    return unique(
        [
            *_admin_access(status, before, admin_namespace),
            *metadata.updated_metadata(meta, meta, server),
            *_reserved(status, before, deleted=bool(meta.get("deletionTimestamp"))),
            *_devices(status, server),
            *_allocation(status, before, known, server),
        ]
    )


def _admin_access(status: Object, before: Object, allowed: bool) -> Problems:
    if allowed or any(result.get("adminAccess") for result in gates.results(before)):
        return
    for number, result in enumerate(gates.results(status)):
        if result.get("adminAccess"):
            path = _STATUS.child("allocation", "devices", "results").index(number)
            rule = f"needs the label {claims.ADMIN_LABEL}: 'true' on the namespace"
            yield forbidden(path.child("adminAccess"), rule)
            return


def _reserved(status: Object, before: Object, *, deleted: bool) -> Problems:
    path = _STATUS.child("reservedFor")
    consumers = status.get("reservedFor", ())

    def check(consumer: Object, at: Path) -> Problems:
        for name in ("resource", "name", "uid"):
            if not consumer[name]:
                yield required(at.child(name))

    yield from check_items(consumers, path, check, PODS_MAX)
    yield from check_unique([c["uid"] for c in consumers], path, PODS_MAX)
    if consumers and "allocation" not in status:
        yield forbidden(path, "cannot be set without status.allocation")
    elif deleted and any(c not in before.get("reservedFor", ()) for c in consumers):
        yield forbidden(path, "cannot have new consumers while the claim is being deleted")


def _devices(status: Object, server: Server) -> Problems:
    path = _STATUS.child("devices")
    devices = status.get("devices", ())
    known = gates.allocated(status)

    def check(device: Object, at: Path) -> Problems:
        yield from _device(device, at, server)
        if gates.device_key(device) not in known:
            name = "/".join(gates.device_key(device)[:3])
            yield invalid(at, name, "is not allocated to the claim")

    yield from check_items(devices, path, check)
    yield from check_unique([gates.device_key(d) for d in devices], path)


def _device(device: Object, path: Path, server: Server) -> Problems:
    yield from device_parts.identity(device, path)
    if "shareID" in device:
        yield from names.share_id(device["shareID"], path.child("shareID"))
    yield from configurations.conditions(device["conditions"], path.child("conditions"), server)
    yield from device_data(device, path)


def device_data(device: Object, path: Path) -> Problems:
    """Validates ``data`` and ``networkData`` of an item of ``status.devices``."""
    if "data" in device:
        limit = configurations.DOCUMENT_MAX
        yield from configurations.document(device["data"], path.child("data"), limit)
    if "networkData" in device:
        yield from _network(device["networkData"], path.child("networkData"))


def _network(data: Object, path: Path) -> Problems:
    for name, limit in (("interfaceName", INTERFACE_MAX), ("hardwareAddress", HARDWARE_MAX)):
        if names.size(data.get(name, "")) > limit:
            yield too_long(path.child(name), limit)
    addresses = data.get("ips", ())
    yield from check_items(addresses, path.child("ips"), _address, IPS_MAX)
    yield from check_unique(addresses, path.child("ips"), IPS_MAX)


def _address(text: str, path: Path) -> Problems:
    try:
        interface = ipaddress.ip_interface(text)
    except ValueError:
        canonical = False
    else:
        mapped = getattr(interface.ip, "ipv4_mapped", None) is not None
        canonical = str(interface) == text and not mapped and "%" not in text
    if not canonical:
        rule = "is not an IP address with prefix length: use e.g. 10.9.8.7/24 or 2001:db8::1/64"
        yield invalid(path, text, rule)


def _allocation(
    status: Object, before: Object, known: requests.References, server: Server
) -> Problems:
    if "allocation" not in status:
        return
    path, allocation = _STATUS.child("allocation"), status["allocation"]
    if "allocation" in before:
        shape = types.ALLOCATION_RESULT
        yield from claims.immutable(path, shape, allocation, before["allocation"], server)
        return
    devices = allocation["devices"]
    at = path.child("devices")
    yield from check_items(
        devices.get("results", ()),
        at.child("results"),
        lambda result, p: _result(result, p, known, server),
        DEVICES_MAX,
    )
    yield from check_items(
        devices.get("config", ()),
        at.child("config"),
        lambda config, p: _config(config, p, known),
        CONFIG_MAX,
    )
    if "nodeSelector" in allocation:
        yield from node_selector(allocation["nodeSelector"], path.child("nodeSelector"))


def _config(config: Object, path: Path, known: requests.References) -> Problems:
    yield from check_choice(config["source"], path.child("source"), SOURCES)
    yield from requests.configuration(config, path, known)


def _result(result: Object, path: Path, known: requests.References, server: Server) -> Problems:
    yield from requests.request_reference(result["request"], path.child("request"), known)
    yield from device_parts.identity(result, path)
    yield from device_parts.binding_conditions(result, path)
    if server.minor >= 37:
        tolerations = result.get("tolerations", ())
        yield from check_items(tolerations, path.child("tolerations"), requests.toleration)
    if version_138.applies(server):
        yield from version_138.result(result, path)
    if "shareID" in result:
        yield from names.share_id(result["shareID"], path.child("shareID"))
    operations = result.get("skipNodeOperations", ())
    at = path.child("skipNodeOperations")
    yield from device_parts.operations(operations, at)
    yield from device_parts.paired_operations(operations, at)
