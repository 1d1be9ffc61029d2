"""Ports, addresses and the network of a node.

Servers listen only on loopback and on the link to the node. Their ports are below the range from
which the kernel takes ports for clients, so that only another test cluster can take the same port.
In this case the cluster is started again with other ports.

A node has its own network namespace, which contains the bridge of its pods, the rules of kube-proxy
and the service network. A link connects this namespace to the machine: the API server listens on
the machine's end of the link, the kubelet on the node's end.
"""

from __future__ import annotations

import hashlib
import ipaddress
import itertools
import json
import random
import socket
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from . import packages, processes
from .errors import ClusterError

LOOPBACK = "127.0.0.1"
NOWHERE = "198.51.100.1"
"""The advertised address of a control plane without nodes, which must not be loopback."""

SERVICES = "10.96.0.0/16"
FIRST_SERVICE = "10.96.0.1"

_NAMESPACES = Path("/run/netns")
_PORTS = range(20000, 30000)  # node ports begin at 30000, client ports at 32768
# The kubelet changes these; they are restored when the last node is removed.
_KERNEL_SETTINGS = (
    "kernel/panic",
    "kernel/panic_on_oops",
    "kernel/keys/root_maxbytes",
    "kernel/keys/root_maxkeys",
    "vm/overcommit_memory",
    "vm/panic_on_oom",
)


@dataclass(frozen=True)
class NodeNetwork:
    """The addresses of both ends of the link between machine and node, and the pod network."""

    machine: str
    node: str
    pods: str


def free_ports(count: int, taken: Iterable[int] = ()) -> list[int]:
    """``count`` free ports that are not in ``taken``."""
    shuffled = random.sample(_PORTS, len(_PORTS))
    found = list(itertools.islice((p for p in shuffled if p not in taken and _is_free(p)), count))
    if len(found) < count:
        raise ClusterError(f"no {count} free ports between {_PORTS[0]} and {_PORTS[-1]}")
    return found


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            # All addresses, so that a listener on any of them excludes the port.
            probe.bind(("", port))
        except OSError:
            return False
    return True


def namespace(name: str) -> str:
    """The network namespace of the node of the cluster ``name``."""
    return f"drg-{name}"


def inside(name: str) -> list[str]:
    """The prefix of a command line that runs it in the node's network namespace."""
    return [packages.program("nsenter") or "nsenter", f"--net={_NAMESPACES / namespace(name)}"]


def link_name(name: str) -> str:
    """The machine's end of the link to the node: at most 15 characters, the kernel's limit."""
    return f"drg{hashlib.sha256(name.encode()).hexdigest()[:10]}"


def add_namespace(name: str) -> None:
    """Create the network namespace of a node, which has only a loopback interface."""
    _ip("netns", "add", namespace(name))
    _ip("-netns", namespace(name), "link", "set", "lo", "up")


def add_node(name: str) -> NodeNetwork:
    """Create the network namespace of a node and link it to the machine."""
    link, pods = _free_networks()
    machine, node = (str(address) for address in itertools.islice(link.hosts(), 2))
    space = namespace(name)
    add_namespace(name)
    _ip("link", "add", link_name(name), "type", "veth", "peer", "name", "eth0", "netns", space)
    _ip("addr", "add", f"{machine}/{link.prefixlen}", "dev", link_name(name))
    _ip("link", "set", link_name(name), "up")
    for words in (
        ("addr", "add", f"{node}/{link.prefixlen}", "dev", "eth0"),
        ("link", "set", "eth0", "up"),
        ("route", "add", "default", "via", machine),
    ):
        _ip("-netns", space, *words)
    # For responses to pods; removed with the link.
    _ip("route", "add", str(pods), "via", node)
    return NodeNetwork(machine, node, str(pods))


def _free_networks() -> tuple[ipaddress.IPv4Network, ipaddress.IPv4Network]:
    """A network for the link (/24) and one for the pods (/16) that no route covers."""
    used = [ipaddress.IPv4Network(SERVICES)]
    used += [
        ipaddress.IPv4Network(route["dst"])
        for route in json.loads(_ip("-json", "-4", "route", "show", "table", "all") or "[]")
        if route.get("type", "unicast") == "unicast" and "/" in route.get("dst", "")
    ]
    wide = [ipaddress.IPv4Network(f"10.{n}.0.0/16") for n in range(97, 250)]
    free = [network for network in wide if not any(network.overlaps(other) for other in used)]
    if len(free) < 2:
        raise ClusterError("no two free networks among 10.97.0.0/16 to 10.249.0.0/16")
    return next(free[0].subnets(new_prefix=24)), free[1]


def node_traces(name: str) -> list[str]:
    """The existing parts of the network of a node."""
    paths = (_NAMESPACES / namespace(name), Path("/sys/class/net") / link_name(name))
    return [str(path) for path in paths if path.exists()]


def remove_node(name: str) -> list[str]:
    """Remove the network of a node after its processes have ended; returns what is left."""
    if node_traces(name):
        _ip("link", "delete", link_name(name), check=False)
        _ip("netns", "delete", namespace(name), check=False)
    return node_traces(name)


def kernel_settings() -> dict[str, str]:
    """The current values of the settings that a node changes."""
    values = {}
    for name in _KERNEL_SETTINGS:
        path = Path("/proc/sys") / name
        if path.exists():
            values[name] = path.read_text().strip()
    return values


def restore_kernel_settings(values: dict[str, str]) -> None:
    """Restore what :func:`kernel_settings` returned."""
    for name, value in values.items():
        path = Path("/proc/sys") / name
        if name in _KERNEL_SETTINGS and path.exists() and path.read_text().strip() != value:
            path.write_text(value)


def _ip(*arguments: str, check: bool = True) -> str:
    program = packages.program("ip")
    if not program:
        raise ClusterError("needs ip (Debian: iproute2)")
    return processes.output([program, *arguments], check=check)
