"""What the profiles with simulated devices share: options, topology, environment variables."""

from __future__ import annotations

import functools
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final, Literal

from dra_driver import api

NUMA_NODE: Final = "resource.kubernetes.io/numaNode"
PCIE_ROOT: Final = "resource.kubernetes.io/pcieRoot"

#: The option ``variables``.
Variables = Literal["default", "example-driver"]


def values(declared: Sequence[api.Option], options: Mapping[str, str]) -> dict[str, Any]:
    """Returns what the check of each option makes of its text, by the name of a Python field."""
    return {one.name.replace("-", "_"): one.check(options[one.name]) for one in declared}


def number(maximum: int) -> Callable[[str], int]:
    def read(text: str) -> int:
        if not (text.isascii() and text.isdigit() and len(text) < 10 and int(text) <= maximum):
            raise ValueError(f"expected a whole number from 0 to {maximum}")
        return int(text)

    return read


def yes(text: str) -> bool:
    # A YAML file turns yes and no into booleans.
    if text.lower() not in ("yes", "no", "true", "false"):
        raise ValueError("expected yes or no")
    return text.lower() in ("yes", "true")


def _variables(text: str) -> str:
    if text not in ("default", "example-driver"):
        raise ValueError("expected default or example-driver")
    return text


NUMA: Final = api.Option(
    "numa",
    "0",
    "Simulate this many NUMA nodes, each with a PCIe root, and publish the attributes numaNode "
    "and pcieRoot.",
    number(16),
)
METADATA: Final = api.Option("metadata", "no", "Give containers a device metadata file.", yes)
VARIABLES: Final = api.Option(
    "variables",
    "default",
    "With 'example-driver', containers get the same environment variables as from "
    "kubernetes-sigs/dra-example-driver.",
    _variables,
)


def pcie_root(node: int) -> str:
    return f"pci{node // 16:04x}:{node % 16 * 16:02x}"


def place(index: int, count: int, numa: int) -> dict[str, api.AttributeValue]:
    """Returns the standard attributes of one of ``count`` devices, spread over ``numa`` nodes."""
    if not numa:
        return {}
    node = index * numa // count
    return {NUMA_NODE: node, PCIE_ROOT: pcie_root(node)}


def claim_variables(
    prefix: str, context: api.Context, claim: api.Claim, result: api.AllocationResult, style: str
) -> dict[str, str]:
    """Returns the variables that do not depend on the kind of device.

    ``style`` is the option ``variables``.
    """
    if style != "example-driver":
        return {"DRA_ADMIN_ACCESS": "true"} if result.admin_access else {}
    device = result.device.upper().replace("-", "_")
    return {
        "KUBERNETES_NODE_NAME": context.node_name,
        "DRA_RESOURCE_DRIVER_NAME": context.driver_name,
        "DRA_ADMIN_ACCESS": str(any(r.admin_access for r in claim.results or ())).lower(),
        f"{prefix}_DEVICE_{device}_RESOURCE_CLAIM": claim.reference.uid,
    }


def share_variables(
    result: api.AllocationResult,
    results: Sequence[api.AllocationResult],
    style: str,
    describe: Callable[[api.AllocationResult], Mapping[str, str]],
) -> dict[str, str]:
    """Returns the variables that ``describe`` makes of a share, also if the claim has several.

    A container with all shares would see only the last. So each variable then has the claim's sum,
    and comes again as ``NAME_FOR_REQUEST`` with the value of the request.
    """
    shares = [other for other in results if other.device_id == result.device_id]
    if len(shares) == 1 or style == "example-driver":
        return dict(describe(result))
    taking = [share for share in shares if not share.admin_access] or shares[:1]
    amounts = {
        name: functools.reduce(api.Quantity.add, (s.consumed_capacity[name] for s in taking))
        for name in taking[0].consumed_capacity
    }
    request = result.main_request.upper().replace("-", "_")
    own = {f"{name}_FOR_{request}": value for name, value in describe(result).items()}
    return {**describe(replace(taking[0], consumed_capacity=amounts)), **own}


def consumed(result: api.AllocationResult, capacity: str) -> api.Quantity | None:
    """Returns what a share has of a capacity, whose name may have the driver's domain."""
    name = capacity.removeprefix(f"{result.driver}/")
    found = result.consumed_capacity
    return found.get(name, found.get(f"{result.driver}/{name}"))
