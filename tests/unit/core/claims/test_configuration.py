"""Opaque parameters for devices."""

from __future__ import annotations

import os
import random
from dataclasses import dataclass
from typing import Any, Literal

import pytest

from dra_core import wire
from dra_core.claims.configuration import configuration
from dra_core.errors import InvalidObject
from dra_testing.plugins.soak import FACTOR

DRIVER = "gpu.example.com"


@dataclass(frozen=True)
class Limits:
    memory: int
    share: float = 1.0


@dataclass(frozen=True)
class Parameters:
    kind: Literal["Gpu"] = "Gpu"
    log_file: str = ""
    limits: Limits | None = None
    names: tuple[str, ...] = ()
    debug: bool = False

    def __post_init__(self) -> None:
        if self.log_file.startswith("/"):
            raise ValueError("logFile must be relative")


def read(*config: dict[str, Any], request: str = "gpu") -> Parameters:
    result = {"request": request, "driver": DRIVER, "pool": "n", "device": "gpu-0"}
    allocation = {"devices": {"results": [result], "config": [*config]}}
    claim = wire.claim_from_json(
        {
            "metadata": {"name": "c", "uid": "u"},
            "spec": {"devices": {}},
            "status": {"allocation": allocation},
        }
    )
    assert claim.results
    return configuration(claim, claim.results[0], Parameters)


def config(parameters: Any, source: str = "FromClaim", **fields: Any) -> dict[str, Any]:
    opaque = {"driver": fields.pop("driver", DRIVER), "parameters": parameters}
    return {"source": source, "opaque": opaque, **fields}


def test_the_last_matching_parameters_of_the_claim_count() -> None:
    one, two, three = ({"names": [name]} for name in "abc")
    assert read() == Parameters()
    assert read(config(one), config(two), config(three, "FromClass")).names == ("b",)
    assert read(config(one), config(two, requests=["other"])).names == ("a",)
    assert read(config(one), config(two, driver="other.example.com")).names == ("a",)
    for requests, expected in (["gpu"], "b"), (["gpu/small"], "b"), (["gpu/large"], "a"):
        found = read(config(one), config(two, requests=requests), request="gpu/small")
        assert found.names == (expected,)
    found = read(config({"limits": {"memory": 1, "share": 2}, "debug": True, "logFile": "a/b"}))
    assert found == Parameters(limits=Limits(1, 2), debug=True, log_file="a/b")


@pytest.mark.parametrize(
    ("parameters", "expected"),
    [
        ({"logfile": "a"}, "field 'logfile' is not known; use kind, logFile"),
        ({"kind": "Nic"}, "kind: 'Nic' must be one of Gpu"),
        ({"logFile": "a/../../etc"}, "logFile: 'a/../../etc' must be printable"),
        ({"logFile": "a\nb"}, "logFile: 'a\\nb' must be printable"),
        ({"logFile": "/a"}, "logFile must be relative"),
        ({"logFile": None}, "logFile: None must be a value of type str"),
        ({"logFile": "\n" * 10**6}, "must be printable"),
        ({"limits": {}}, "limits: field 'memory' is required"),
        ({"limits": {"memory": "1"}}, "limits: memory: '1' must be a value of type int"),
        ({"limits": {"memory": True}}, "limits: memory: True must be a value of type int"),
        ({"names": "a"}, "names: 'a' must be a list"),
        ({"names": ["a", 1]}, "names: [1]: 1 must be a value of type str"),
        (["kind"], "['kind'] must be an object"),
    ],
)
def test_unexpected_parameters_are_refused(parameters: Any, expected: str) -> None:
    with pytest.raises(InvalidObject) as caught:
        read(config(parameters))
    assert str(caught.value).startswith("invalid parameters in the claim for request 'gpu': ")
    assert expected in str(caught.value)
    assert len(str(caught.value)) < 300


@pytest.mark.soak
def test_random_parameters_are_read_or_refused() -> None:
    chosen = random.Random(os.environ["DRAGOMAN_SEED"])
    keys = ["kind", "logFile", "limits", "names", "debug", "memory", "share", "", "__class__"]
    scalars = [None, True, 0, -(10**30), 1e308, "", "Gpu", "a/../b", "/a", "\0", "\ud800"]

    def value(depth: int) -> Any:
        form = chosen.choice([dict, list, None, None]) if depth else dict
        if form is None or depth > 3:
            return chosen.choice(scalars)
        items = {key: value(depth + 1) for key in chosen.sample(keys, chosen.randint(0, 2))}
        return items if form is dict else list(items.values())

    count, accepted = 500 * FACTOR, []
    for _ in range(count):
        try:
            accepted.append(read(config(value(0))))
        except InvalidObject:
            continue
    assert 0 < len(accepted) < count
    for found in accepted:
        assert (found.kind, type(found.debug)) == ("Gpu", bool)
        assert {found.log_file, *found.names} <= {"", "Gpu", "/a"}
