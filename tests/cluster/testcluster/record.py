"""The options and the state of a cluster.

Both are stored in ``cluster.json`` in the run folder. This file is written before the start changes
anything else, so that later processes can read the state, restart a component, or clean up after a
start that was killed.
"""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from . import paths, versions
from .errors import ClusterError

DOCUMENT = 1
"""The version of ``cluster.json``."""

REQUIRED = ("etcd", "kube-apiserver")
OPTIONAL = ("kube-controller-manager", "kube-scheduler")
NODE = ("containerd", "kubelet", "kube-proxy")
CAN_BE_LEFT_OUT = (*OPTIONAL, "kube-proxy")


@dataclass(frozen=True)
class Options:
    """The options of a cluster.

    For ``gates`` see :func:`versions.gates`. ``controllers`` is a flag of the controller manager
    (``*,-x``). ``without`` lists components that are not started, ``flags`` additional flags of
    components. ``node`` adds a real node; ``device_plugins`` gives it a folder for device plugins
    that no other node of the machine uses.
    """

    name: str
    version: str = versions.DEFAULT
    gates: str = "all"
    controllers: str = "*"
    without: tuple[str, ...] = ()
    flags: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    node: bool = False
    node_name: str = "node-1"
    device_plugins: bool = False

    def checked(self) -> Options:
        """Validate the options and complete the version; raises :class:`ClusterError`."""
        paths.check_name(self.name)
        version = versions.find(self.version)
        versions.gates(version, self.gates)
        for component in self.without:
            if component not in CAN_BE_LEFT_OUT:
                raise ClusterError(
                    f"{component} is required; optional are {', '.join(CAN_BE_LEFT_OUT)}"
                )
        for component in self.flags:
            if component not in REQUIRED + OPTIONAL + NODE:
                raise ClusterError(f"flags for unknown component {component}")
        return dataclasses.replace(self, version=version.number)


@dataclass
class Record:
    """The options and the state of a cluster.

    ``address`` is the address of the API server, ``pods`` the network of the pods. ``commands`` has
    the command lines of all components in the order in which they start. When the cluster is
    removed, ``kernel_settings`` are restored, and ``host_folders``, which the start has created,
    are deleted.
    """

    options: Options
    binaries: Mapping[str, str] = field(default_factory=dict)
    address: str = ""
    node_address: str = ""
    url: str = ""
    pods: str = ""
    ports: dict[str, int] = field(default_factory=dict)
    commands: dict[str, list[str]] = field(default_factory=dict)
    kernel_settings: dict[str, str] = field(default_factory=dict)
    host_folders: list[str] = field(default_factory=list)
    ready: bool = False

    @property
    def layout(self) -> Layout:
        """The folders of this cluster."""
        return Layout(paths.run_folder(self.options.name))

    def program(self, name: str) -> str:
        """The full path of a program that was built."""
        module = "tools" if name in {"etcd", "containerd", "ctr", "crictl"} else ""
        if not module:
            version = versions.find(self.options.version)
            module = version.module if name in version.components else "kube-1.37"
        return str(Path(self.binaries[module]) / name)

    def save(self) -> None:
        """Write the record atomically."""
        document = {"document": DOCUMENT, **dataclasses.asdict(self)}
        path = self.layout.record
        temporary = path.with_suffix(".new")
        temporary.write_text(json.dumps(document, indent=2) + "\n")
        temporary.replace(path)


def load(name: str) -> Record | None:
    """The record of the cluster ``name``; None if it does not exist or is invalid."""
    path = Layout(paths.run_folder(name)).record
    try:
        document: dict[str, Any] = json.loads(path.read_text())
        if document.pop("document") != DOCUMENT:
            return None
        options = document.pop("options")
        options["without"] = tuple(options["without"])
        options["flags"] = {n: tuple(flags) for n, flags in options["flags"].items()}
        return Record(Options(**options), **document)
    except (OSError, ValueError, KeyError, TypeError):
        return None


def with_node(besides: str) -> list[Record]:
    """The records of the other clusters of this user that have a node, running or not."""
    found = [load(name) for name in paths.names() if name != besides]
    return [one for one in found if one is not None and one.options.node]


class Layout:
    """The files in the run folder ``run``."""

    def __init__(self, run: Path) -> None:
        self.run = run
        self.record = run / "cluster.json"
        self.pki = run / "pki"
        self.pids = run / "pid"
        self.logs = run / "log"
        self.kubeconfigs = run / "kubeconfig"
        self.config = run / "etc"
        self.kubelet = run / "kubelet"
        self.cdi = run / "cdi"
        self.containerd = run / "containerd"
        self.containerd_socket = self.containerd / "c.sock"
        self.nri_socket = self.containerd / "n.sock"

    def pid_file(self, component: str) -> Path:
        return self.pids / component

    def log(self, component: str) -> Path:
        return self.logs / f"{component}.log"

    def create(self) -> None:
        """Create the folders that every cluster has."""
        for folder in (self.pki, self.pids, self.logs, self.kubeconfigs, self.config):
            folder.mkdir(mode=0o700, exist_ok=True)
