"""A driver for tests that publishes the pools in a file.

The file contains ``{"pools": [...]}``. Each pool has ``name`` (default: the name of the node),
``nodes`` (``this``, ``all``, ``each`` or a node selector), ``fallbacks``, and the API fields
``devices``, ``sharedCounters``, ``partitionTypeAttribute`` and ``skipNodeOperations``. ``"invalid":
true`` adds invalid devices to a pool. If the file contains ``{"error": "message"}`` the driver's
``pools()`` fails, with ``{"hang": true}`` it never returns.
"""

from __future__ import annotations

import json
import sys
import threading
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, ClassVar

from dra_core import wire
from dra_core.wire import model_codecs
from dra_driver import api
from dra_driver.app import main

_NODES = {"this": api.Nodes.THIS, "all": api.Nodes.ALL, "each": api.Nodes.EACH_DEVICE}


class PoolsDriver:
    SUMMARY: ClassVar[str] = "for tests"
    DRIVER_NAME: ClassVar[str] = "pools.example.com"
    OPTIONS: ClassVar[Sequence[api.Option]] = (api.Option("pools", "", "file with the pools"),)

    def __init__(self, context: api.Context) -> None:
        self._context = context

    def pools(self) -> Sequence[api.Pool]:
        content = json.loads(Path(self._context.options()["pools"]).read_text())
        if "hang" in content:
            threading.Event().wait()
        if "error" in content:
            raise RuntimeError(content["error"])
        pools: Any = [self._pool(data) for data in content["pools"]]
        lazy: Any = (replace(pool, devices=pool.devices and iter(pool.devices)) for pool in pools)
        return lazy if "lazy" in content else list(pools)

    def _pool(self, data: dict[str, Any]) -> api.Pool:
        if data["devices"] is None:
            return api.Pool(data["name"], None)  # type: ignore[arg-type]
        nodes = data.get("nodes", "this")
        fallbacks = {k: api.Fallback(v) for k, v in data.get("fallbacks", {}).items()}
        spec = {
            "driver": "d",
            "pool": {"name": "p", "generation": 1, "resourceSliceCount": 1},
            "sharedCounters": data.get("sharedCounters", []),
        }
        sets = model_codecs.OBJECTS["ResourceSlice"].read({"metadata": {}, "spec": spec}, "").spec
        return api.Pool(
            api.PoolName(data.get("name") or self._context.node_name),
            (
                *(wire.device_from_json(d) for d in data["devices"]),
                *(_INVALID if data.get("invalid") else ()),
            ),
            sets.shared_counters,
            _NODES[nodes]
            if isinstance(nodes, str)
            else model_codecs.NODE_SELECTOR.read(nodes, "nodes"),
            data.get("partitionTypeAttribute"),
            tuple(data.get("skipNodeOperations", ())),
            fallbacks,
        )

    def prepare(
        self,
        claim: api.Claim,  # noqa: ARG002 - a Driver
        results: Sequence[api.AllocationResult],
    ) -> Sequence[api.ContainerEdits]:
        return [api.ContainerEdits() for _ in results]

    def unprepare(self, claim: api.ClaimReference) -> None:
        """Nothing to undo."""


def _device(name: str, **attributes: api.AttributeValue) -> api.Device:
    return api.Device(api.DeviceName(name), attributes)


_INVALID = (
    _device("bytes", model=b"x\n"),  # type: ignore[arg-type]
    _device("float", speed=1.5),  # type: ignore[arg-type]
    _device("nothing", model=None),  # type: ignore[arg-type]
    _device("loose-version", version=api.Version("535.104")),
    _device("long", model="x" * 65),
    _device("Capital_"),
    api.Device(api.DeviceName("text"), {}, {"memory": "80Gi"}),  # type: ignore[dict-item]
)

if __name__ == "__main__":
    sys.exit(main(profiles={"pools": PoolsDriver}))
