"""``make bench NAME=sandbox``: how fast the sandbox is ready, how large it is, how fast pods start.

Starts: the time from the call until the API server, the scheduler, the controllers and two kubelets
work. Pods: 100 of them with a claim of a template each, from the first request until all run, with
the real driver on both nodes. Large: 1,000 nodes with 8 devices each and 5,000 claims, memory once
all objects are there and the scheduler and the controllers have read them.
"""

from __future__ import annotations

import os
import platform
import sys
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(ROOT / "tests" / "cluster"), str(ROOT / "tests" / "support")]
sys.path.append(str(ROOT / "benchmarks"))

from printed_table import table  # noqa: E402

from dra_sandbox import processes  # noqa: E402
from dra_sandbox.sandbox import Sandbox  # noqa: E402
from dra_testing.programs import process_figures  # noqa: E402
from testcluster.api import Api  # noqa: E402
from testcluster.polling import wait_for  # noqa: E402

STARTS, PODS, NODES, DEVICES, CLAIMS = 5, 100, 1000, 8, 5000
#: What is asked for: seconds, and MB resident.
MOST_START, MOST_IDLE, MOST_PODS, MOST_LARGE = 2.0, 150.0, 10.0, 400.0
GROUP = "/apis/resource.k8s.io/v1"
SPACE = "/namespaces/default"
DRIVER = "gpu.example.com"
ASK = {"devices": {"requests": [{"name": "gpu", "exactly": {"deviceClassName": DRIVER}}]}}


def memory(sandbox: Sandbox) -> float:
    """MB that the process of the sandbox has resident."""
    return process_figures.memory(processes.running(sandbox.folder)["sandbox"])


def start() -> tuple[float, float]:
    """Seconds until a sandbox is ready, and its memory a moment later."""
    begun = time.monotonic()
    with Sandbox.start("bench") as sandbox:
        ready = time.monotonic() - begun
        time.sleep(2)
        return ready, memory(sandbox)


def pods() -> float:
    """Seconds until all pods run."""
    with Sandbox.start("bench") as sandbox:
        client = Api(sandbox.url)
        for node in sandbox.nodes:
            sandbox.run_driver(node, "gpu", {"count": str(PODS // 2)})
        path = f"{GROUP}/resourceslices"
        wait_for("slices", lambda: len(client.ok("GET", path)["items"]) == 2, 60)
        client.ok("POST", f"{GROUP}/deviceclasses", {"metadata": {"name": DRIVER}, "spec": {}})
        template = {"metadata": {"name": "one"}, "spec": {"spec": ASK}}
        client.ok("POST", f"{GROUP}{SPACE}/resourceclaimtemplates", template)
        container = {"name": "c", "image": "none", "resources": {"claims": [{"name": "gpu"}]}}
        claim = {"name": "gpu", "resourceClaimTemplateName": "one"}
        spec = {"containers": [container], "resourceClaims": [claim]}
        begun = time.monotonic()
        post(client, f"/api/v1{SPACE}/pods", ({"spec": spec} for _ in range(PODS)))

        def running() -> bool:
            found = client.ok("GET", f"/api/v1{SPACE}/pods?fieldSelector=status.phase=Running")
            return len(found["items"]) == PODS

        wait_for("all pods run", running, 120, interval=0.1)
        return time.monotonic() - begun


def large() -> float:
    """Memory with many objects."""
    with Sandbox.start("bench") as sandbox:
        client = Api(sandbox.url)
        names = [f"large-{number}" for number in range(NODES)]
        post(client, "/api/v1/nodes", ({"metadata": {"name": name}} for name in names))
        post(client, f"{GROUP}/resourceslices", map(resource_slice, names))
        post(client, f"{GROUP}{SPACE}/resourceclaims", ({"spec": ASK} for _ in range(CLAIMS)))
        time.sleep(5)
        return memory(sandbox)


def resource_slice(node: str) -> dict[str, Any]:
    """The devices of a node, as the driver publishes its simulated GPUs."""
    devices = [
        {
            "name": f"gpu-{index}",
            "attributes": {
                "uuid": {"string": f"GPU-{node}-{index}"},
                "model": {"string": "SIM-100"},
                "driverVersion": {"version": "1.0.0"},
                "index": {"int": index},
            },
            "capacity": {"memory": {"value": "80Gi"}},
        }
        for index in range(DEVICES)
    ]
    pool = {"name": node, "generation": 1, "resourceSliceCount": 1}
    spec = {"driver": DRIVER, "nodeName": node, "pool": pool, "devices": devices}
    return {"metadata": {"name": f"{node}-gpu"}, "spec": spec}


def post(client: Api, path: str, objects: Iterable[dict[str, Any]]) -> None:
    """Create them, some at once; those without a name get one."""

    def create(item: dict[str, Any]) -> None:
        client.ok("POST", path, {"metadata": {"generateName": "x-"}, **item})

    with ThreadPoolExecutor(8) as threads:
        list(threads.map(create, objects))


def main() -> int:
    """Print the figures; 1 if one is above its bar."""
    print(f"{STARTS} starts, {PODS} pods, then {NODES:,} nodes …", file=sys.stderr)
    starts = [start() for _ in range(STARTS)]
    rows: list[tuple[str, float, float]] = [
        ("ready after, s", max(ready for ready, _ in starts), MOST_START),
        ("idle, MB", max(idle for _, idle in starts), MOST_IDLE),
        (f"{PODS} pods run after, s", pods(), MOST_PODS),
        (f"{NODES:,} nodes, {CLAIMS:,} claims, MB", large(), MOST_LARGE),
    ]
    load = os.getloadavg()[0]
    title = f"{os.cpu_count()} CPUs ({platform.machine()}), Python {platform.python_version()}"
    number: Callable[[float], str] = "{:.1f}".format
    lines = [(name, number(value), number(bar)) for name, value, bar in rows]
    table(f"{title}, load {load:.1f}, worst of {STARTS} starts", ("", "found", "at most"), lines)
    return int(any(value > bar for _, value, bar in rows))


if __name__ == "__main__":
    sys.exit(main())
