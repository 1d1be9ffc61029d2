"""Parameters with fields of every type, and values for them with the driver's verdict."""

from __future__ import annotations

import enum
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Annotated, Any, Literal

from dra_driver import api


class Mode(enum.Enum):
    FAST = "Fast"
    SAFE = "Safe"


@dataclass(frozen=True)
class Tcp:
    port: Annotated[int, api.Parameter(minimum=1, maximum=65535)]


@dataclass(frozen=True)
class Pipe:
    path: str = ""


@dataclass(frozen=True)
class Card:
    kind: Literal["Card"] = "Card"
    mode: Mode = Mode.SAFE
    vlan_id: Annotated[None | int, api.Parameter("vlanID", 0, 4094)] = None  # noqa: RUF036
    memory: Annotated[api.Quantity, api.Parameter(minimum="1Mi", maximum="1Ti")] | None = None
    share: Annotated[float, api.Parameter(maximum=0.5)] = 0.5
    queues: int | Literal["all", True] = 1
    outputs: list[Tcp | Pipe] = field(default_factory=list)
    limits: dict[str, tuple[api.Quantity, ...]] = field(default_factory=dict)
    extra: Mapping[str, Any] = field(default_factory=dict)
    debug: bool = False


@dataclass(frozen=True)
class OldPort:
    api_version: Literal["v1"]
    kind: Literal["Port"]
    fast: bool = False


@dataclass(frozen=True)
class Port:
    api_version: Literal["v2"]
    kind: Literal["Port"]
    speed: int = 1


class Typed:
    DRIVER_NAME, SUMMARY, OPTIONS = "typed.example.com", "has parameters", ()
    CONFIG = Card | OldPort | Port


#: Parameters, and a part of the driver's error; empty if they are valid.
CASES: list[tuple[dict[str, Any], str]] = [
    ({}, ""),
    ({"kind": "Card", "apiVersion": "example.com/v9", "mode": "Fast"}, ""),
    ({"mode": "fast"}, "mode: 'fast' must be one of Fast, Safe"),
    ({"mode": None}, "mode: None must be one of"),
    ({"kind": "Disk"}, "kind: 'Disk' must be one of Card, Port"),
    ({"kind": ["Card"]}, "must be one of Card, Port"),
    ({"kind": "Port", "apiVersion": "v1", "fast": True}, ""),
    ({"kind": "Port", "apiVersion": "v2", "speed": 2}, ""),
    ({"kind": "Port", "apiVersion": "v2", "fast": True}, "field 'fast' is not known"),
    ({"kind": "Port", "apiVersion": "v3"}, "apiVersion: 'v3' must be one of v2"),
    ({"kind": "Port"}, "field 'apiVersion' is required"),
    ({"vlanID": 0}, ""),
    ({"vlanID": None}, ""),
    ({"vlanID": -1}, "vlanID: -1 must be at least 0"),
    ({"vlanID": 4095}, "vlanID: 4095 must be at most 4094"),
    ({"vlanID": 1.5}, "vlanID: 1.5 must be null or a value of type int"),
    ({"vlanID": True}, "must be null or a value of type int"),
    ({"vlanId": 1}, "field 'vlanId' is not known"),
    ({"memory": "4Gi"}, ""),
    ({"memory": 2**20}, ""),
    ({"memory": 1048576.5}, ""),
    ({"memory": "1Ki"}, "must be at least 1Mi"),
    ({"memory": "2Ti"}, "must be at most 1Ti"),
    ({"memory": "4 GB"}, "must be a quantity such as 4Gi"),
    ({"share": 0}, ""),
    ({"share": 0.75}, "must be at most 0.5"),
    ({"share": 1}, "must be at most 0.5"),
    ({"queues": "all"}, ""),
    ({"queues": True}, ""),
    ({"queues": False}, "must be a value of type int or one of all, True"),
    ({"outputs": [{"port": 80}, {"kind": "Pipe", "path": "größe 1"}]}, ""),
    ({"outputs": [{"kind": "Tcp"}]}, "outputs: [0]: field 'port' is required"),
    ({"outputs": [{"kind": "Udp"}]}, "must be one of Tcp, Pipe"),
    ({"outputs": [7]}, "7 must be an object"),
    ({"outputs": {}}, "must be a list"),
    ({"outputs": [{"kind": "Pipe", "path": "a/../b"}]}, "must be printable"),
    ({"outputs": [{"kind": "Pipe", "path": "a\nb"}]}, "must be printable"),
    ({"limits": {"a": ["1", 2], "b": []}}, ""),
    ({"limits": {"a": ["x"]}}, "limits: a: [0]: 'x' must be a quantity"),
    ({"limits": {"..": []}}, "must be printable"),
    ({"limits": []}, "must be an object"),
    ({"extra": {"a": [None, {"b": 1.5}]}}, ""),
    ({"debug": 1}, "must be a value of type bool"),
    ({"a\nb": 1}, "is not known"),
]


def objects(parameters: Any, driver: str = Typed.DRIVER_NAME) -> dict[str, dict[str, Any]]:
    """Each kind of object that can have the parameters, by its plural."""
    config = [{"opaque": {"driver": driver, "parameters": parameters}}]
    request = {"name": "a", "exactly": {"deviceClassName": "a"}}
    claim = {"devices": {"requests": [request], "config": config}}
    specs = {
        "resourceclaims": ("ResourceClaim", claim),
        "resourceclaimtemplates": ("ResourceClaimTemplate", {"spec": claim}),
        "deviceclasses": ("DeviceClass", {"config": config}),
    }
    head = {"apiVersion": "resource.k8s.io/v1", "metadata": {"name": "a"}}
    return {plural: {**head, "kind": kind, "spec": spec} for plural, (kind, spec) in specs.items()}
