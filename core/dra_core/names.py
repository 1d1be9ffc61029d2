"""Names of drivers, pools, devices, CDI devices, sockets and slices: types, checks, generation.

Sources: field rules of resource.k8s.io, the CDI specification, unix(7).
"""

from __future__ import annotations

import re
import sys
from typing import TYPE_CHECKING, Final, NewType, TypeAlias

from dra_core import formats
from dra_core.errors import InvalidName, shorten

# Vendors may pass plain strings for these. When called they must return their argument unchanged:
# str() would turn a member of an enum into its qualified name.
if TYPE_CHECKING:
    NodeName: TypeAlias = str
    DriverName: TypeAlias = str
    PoolName: TypeAlias = str
    DeviceName: TypeAlias = str
    ClaimUID: TypeAlias = str
else:
    NodeName = NewType("NodeName", str)
    DriverName = NewType("DriverName", str)
    PoolName = NewType("PoolName", str)
    DeviceName = NewType("DeviceName", str)
    ClaimUID = NewType("ClaimUID", str)
PodUID = NewType("PodUID", str)

#: Bytes of ``sockaddr_un.sun_path``, without the terminating NUL.
SOCKET_PATH_MAX: Final = 103 if sys.platform == "darwin" else 107

_CDI_VENDOR_OR_CLASS: Final = re.compile(r"[A-Za-z]([A-Za-z0-9_.-]*[A-Za-z0-9])?")
_CDI_DEVICE: Final = re.compile(r"[A-Za-z0-9]([A-Za-z0-9_.:-]*[A-Za-z0-9])?")
_UID: Final = re.compile(r"[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?")
_UUID: Final = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


def _check(what: str, value: str, valid: bool, rule: str) -> str:
    if not valid:
        raise InvalidName(f"{what} {shorten(value)} is not valid: {rule}")
    return value


def check_dns_label(what: str, value: str) -> str:
    """Checks that ``value`` is a DNS label, as a device name must be, and returns it.

    Otherwise it raises InvalidValue, with a message that refers to the value as ``what``.
    """
    rule = "use a DNS label, at most 63 of a-z, 0-9 and '-', e.g. 'gpu-0'"
    return _check(what, value, formats.is_dns_label(value), rule)


def check_dns_subdomain(what: str, value: str) -> str:
    rule = "use a DNS subdomain in lower case of at most 253 characters, e.g. 'node-1.example'"
    return _check(what, value, formats.is_dns_subdomain(value), rule)


def check_driver_name(value: str) -> DriverName:
    rule = (
        "use a DNS subdomain of at most 63 characters that ends in a domain of the vendor, "
        "e.g. 'gpu.example.com'"
    )
    return DriverName(_check("driver name", value, formats.is_dns_subdomain(value, 63), rule))


def check_node_name(value: str) -> NodeName:
    return NodeName(check_dns_subdomain("node name", value))


def check_pool_name(value: str) -> PoolName:
    valid = len(value) <= 253 and all(map(formats.is_dns_subdomain, value.split("/")))
    rule = "use DNS subdomains joined by '/', at most 253 characters"
    return PoolName(_check("pool name", value, valid, rule))


def check_uid(what: str, value: str) -> str:
    """Validates a UID. Rejects '/' and a leading '.', because UIDs become part of file names."""
    return _check(what, value, is_uid(value), "must be the UID of a Kubernetes object")


def is_uid(value: str) -> bool:
    return len(value) <= 128 and bool(_UID.fullmatch(value))


def is_uuid(value: str) -> bool:
    """Returns whether a UID has the form that kube-apiserver gives it."""
    return bool(_UUID.fullmatch(value))


def check_cdi_kind(value: str) -> str:
    vendor, _, name = value.partition("/")
    valid = all(map(_CDI_VENDOR_OR_CLASS.fullmatch, (vendor, name)))
    rule = "use vendor/class, each starting with a letter, e.g. 'k8s.gpu.example.com/claim'"
    return _check("CDI kind", value, valid, rule)


def check_cdi_device(value: str) -> str:
    rule = "use letters, digits, '_', '-', '.' and ':', with a letter or digit at both ends"
    return _check("CDI device", value, bool(_CDI_DEVICE.fullmatch(value)), rule)


def _digest(text: str, length: int = 8) -> str:
    import hashlib  # noqa: PLC0415 - OpenSSL takes 4 MB, and most commands need none

    return hashlib.sha256(text.encode()).hexdigest()[:length]


def check_socket_path(what: str, path: str) -> str:
    size = len(path.encode())
    if size > SOCKET_PATH_MAX:
        raise InvalidName(
            f"{what} {path!r} has {size} bytes, but a socket path can have only {SOCKET_PATH_MAX}; "
            "choose a shorter folder or driver name"
        )
    return path


def service_socket_name(pod_uid: PodUID | None, max_length: int) -> str:
    """Returns the file name of the socket on which the driver serves the kubelet.

    The pod UID in the name lets two instances of the driver run at the same time during a rolling
    update. A hash replaces the UID if the name would exceed ``max_length`` bytes.
    """
    return _socket_name("dra", pod_uid, ".sock", max_length)


def registration_socket_name(driver: DriverName, pod_uid: PodUID | None, max_length: int) -> str:
    """Returns the file name of the socket through which the kubelet discovers the driver.

    Hashes replace the pod UID, and then the driver's name, if it would exceed ``max_length``.
    """
    name = _socket_name(driver, pod_uid, "-reg.sock", max_length)
    if len(name) <= max_length:
        return name
    return _socket_name(_short(driver), pod_uid, "-reg.sock", max_length)


def _short(driver: DriverName) -> str:
    return f"dra-{_digest(driver, 8)}"


def _socket_name(prefix: str, pod_uid: PodUID | None, suffix: str, max_length: int) -> str:
    if not pod_uid:
        return f"{prefix}{suffix}"
    options = [
        f"{prefix}-{p}{suffix}" for p in (pod_uid, _digest(pod_uid, 12), _digest(pod_uid, 8))
    ]
    return next((name for name in options if len(name) <= max_length), options[-1])


def is_registration_socket(driver: DriverName, name: str) -> bool:
    prefix = f"({re.escape(driver)}|{_short(driver)})"
    return re.fullmatch(prefix + r"(-[0-9a-f-]{8,36})?-reg\.sock", name) is not None


def original_name(device: DeviceName) -> DeviceName:
    """Returns ``fuse`` for ``fuse-share-3``: a copy, on a cluster that cannot share devices."""
    name, found, number = device.rpartition("-share-")
    return DeviceName(name) if found and name and number.isdecimal() else device


def slice_name(index: int, owner: str, driver: DriverName, pool: PoolName, attempt: int = 0) -> str:
    """Returns the name of the ``index``-th slice of a pool.

    The name starts with the index, because the allocator sorts slices by name. The same arguments
    always give the same name, which prevents duplicate slices. If the name is taken, use a higher
    ``attempt``.
    """
    suffix = _digest(f"{driver}\n{pool}\n{owner}\n{attempt}")
    middle = (f"{owner}-{driver}" if owner else str(driver))[:200].rstrip("-.")
    return f"{index:05x}-{middle}-{suffix}"


def slice_index(name: str) -> int | None:
    match = re.match(r"([0-9a-f]{5,})-", name)
    return int(match.group(1), 16) if match else None
