"""Checks of the folders through which kubelet, drivers and container runtime meet on a node."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import PurePath
from typing import Any, Final

from dra_core import names
from dra_core.claims import records
from dra_core.errors import DraError, InvalidObject
from dra_core.health.findings import Code, Finding
from dra_core.health.view import listed

#: The kubelet serves sockets of this name for device plugins and for monitoring.
KUBELET_SOCKET: Final = "kubelet.sock"


@dataclass(frozen=True, slots=True)
class Folder:
    """``error`` is why programs cannot write there."""

    path: PurePath
    exists: bool
    error: str = ""


@dataclass(frozen=True, slots=True)
class NodeFolders:
    """What a node has. ``sockets`` tells whether a process serves each socket.

    ``cdi_files`` has the decoded content of CDI files, or the error with which decoding failed.
    ``records`` are those of the claims that dragoman's drivers have prepared. ``kubelet_state`` is
    the file in which the kubelet notes prepared claims, or None if there is none.
    """

    registry: Folder
    cdi: tuple[Folder, ...]
    sockets: Mapping[PurePath, bool]
    cdi_files: Mapping[PurePath, Any]
    records: Mapping[PurePath, bytes]
    kubelet_state: bytes | None


def examine(node: NodeFolders) -> Iterator[Finding]:
    if node.registry.error:
        yield Finding(Code.KUBELET_FOLDER, str(node.registry.path), node.registry.error)
    for folder in node.cdi:
        if folder.exists and folder.error:
            yield Finding(Code.CDI_FOLDER, str(folder.path), folder.error)
    yield from _sockets(node)
    yield from _cdi(node.cdi_files)
    for path, content in node.records.items():
        if problem := _damage(path, content):
            text = f"the record of a prepared claim is damaged: {problem}"
            yield Finding(Code.RECORD_DAMAGED, str(path), text)
        elif node.kubelet_state is not None and path.stem.encode() not in node.kubelet_state:
            text = "the driver keeps the devices of this claim, but the kubelet has forgotten it"
            yield Finding(Code.CLAIM_FORGOTTEN, str(path), text)


@dataclass(frozen=True, slots=True)
class Containerd:
    """``enable_cdi`` in the configuration file, and the folders that containerd does not read."""

    path: PurePath
    cdi_enabled: bool
    unread: tuple[PurePath, ...]


def examine_containerd(found: Containerd) -> Iterator[Finding]:
    if not found.cdi_enabled:
        text = "CDI is disabled, so containers start without their devices"
        yield Finding(Code.CDI_IGNORED, str(found.path), text)
    for folder in found.unread:
        text = f"{folder} has CDI files, but is not among cdi_spec_dirs"
        yield Finding(Code.CDI_IGNORED, str(found.path), text)


def _sockets(node: NodeFolders) -> Iterator[Finding]:
    """Drivers serve ``plugins/DRIVER/dra*.sock``, and register by ``DRIVER*-reg.sock``."""
    served = [path for path, is_served in node.sockets.items() if is_served]
    for path in node.sockets:
        if path not in served:
            stopped = path.name == KUBELET_SOCKET
            code = Code.KUBELET_STOPPED if stopped else Code.SOCKET_STALE
            yield Finding(code, str(path), "no process serves this socket")
    registered = [path.name for path in served if path.parent == node.registry.path]
    for path in served:
        driver = path.parent.name
        if path.parent == node.registry.path or path.name == KUBELET_SOCKET:
            continue
        if not any(name.startswith(driver) for name in registered):
            text = f"driver {driver} runs, but serves no socket in {node.registry.path}"
            yield Finding(Code.NOT_REGISTERED, str(path), text)


def _cdi(files: Mapping[PurePath, Any]) -> Iterator[Finding]:
    """A device that several files of a folder have does not exist for container runtimes."""
    having: dict[tuple[PurePath, str], list[str]] = defaultdict(list)
    for path, content in files.items():
        try:
            for device in _devices(content):
                having[path.parent, device].append(path.name)
        except (DraError, AttributeError, LookupError, TypeError) as error:
            text = f"container runtimes ignore this CDI file: {error}"
            yield Finding(Code.CDI_INVALID, str(path), text)
    conflicts: dict[tuple[PurePath, str], list[str]] = defaultdict(list)
    for (folder, device), found in having.items():
        if len(found) > 1:
            conflicts[folder, listed(sorted(found))].append(device)
    for (folder, both), devices in conflicts.items():
        text = f"{both} have the same devices, which no container gets now: {listed(devices)}"
        yield Finding(Code.CDI_CONFLICT, str(folder), text)


def _devices(content: Any) -> list[str]:
    """Returns the names of the devices. Any error means that the file is not valid."""
    if isinstance(content, DraError):
        raise content
    kind = names.check_cdi_kind(content["kind"])
    devices = [names.check_cdi_device(device["name"]) for device in content["devices"]]
    if not isinstance(content["cdiVersion"], str) or not devices:
        raise InvalidObject("it needs a cdiVersion and devices")
    if empty := [device["name"] for device in content["devices"] if not device["containerEdits"]]:
        raise InvalidObject(f"containerEdits of device {empty[0]} are empty")
    if twice := [name for name, count in Counter(devices).items() if count > 1]:
        raise InvalidObject(f"it has several devices named {twice[0]}")
    return [f"{kind}={device}" for device in devices]


def _damage(path: PurePath, content: bytes) -> str:
    try:
        records.decode(content)
    except DraError as error:
        return str(error)
    return "the driver has set it aside" if path.suffix == ".damaged" else ""
