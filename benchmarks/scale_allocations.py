"""What ``--allocation-metrics`` costs a scrape, among many claims."""

from __future__ import annotations

import time
from pathlib import Path

from scale_repairs import check_log, metric

from dra_testing.objects import builders
from dra_testing.operator.bulk_objects import DRIVER, GROUP, Requests
from dra_testing.operator.operator_process import Operator
from dra_testing.programs import process_figures
from testcluster.cluster import Cluster
from testcluster.polling import wait_for

NAMESPACE = "default"
SCRAPES = 5
MODEL = {"productName": "NVIDIA H100 80GB HBM3"}
_IDLE_SECONDS = 5.0


def allocate(requests: Requests, claims: int, devices: int) -> None:
    """Create allocated claims, each with its own devices and one pod."""

    def create(number: int) -> None:
        name = f"train-{number:05}-5d8f7c9b64-x7k2p"
        path = f"{GROUP}/namespaces/{NAMESPACE}/resourceclaims"
        claim = builders.claim(f"{name}-gpus-9zq4m", builders.request("r", count=devices))
        claim["metadata"] = requests.send("POST", path, claim)["metadata"]
        pool = f"gpu-node-{number // 4:04}.example.com"
        results = (builders.result(DRIVER, pool, f"gpu-{number % 4}-{n}") for n in range(devices))
        claim["status"] = builders.allocated(*results, pods={name: f"uid-{number}"})
        requests.send("PUT", f"{path}/{claim['metadata']['name']}/status", claim)

    requests.each(create, range(claims))


def partition(requests: Requests, claims: int, devices: int) -> None:
    """Publish the devices of :func:`allocate`, so that each claim has the partitions of a card."""

    def create(node: int) -> None:
        pool = f"gpu-node-{node:04}.example.com"
        partitions = (
            builders.device(f"gpu-{card}-{n}", {"parentUUID": f"GPU-{node:08}-{card:027}"} | MODEL)
            | {"capacity": {"memory": {"value": "10Gi"}}}
            for card in range(4)
            for n in range(devices)
        )
        published = builders.resource_slice(pool, *partitions, driver=DRIVER)
        requests.send("POST", f"{GROUP}/resourceslices", published)

    requests.each(create, range(claims // 4))


def measure(cluster: Cluster, folder: Path) -> tuple[float, float, float]:
    """Returns the processor seconds of a scrape, and the peak MiB without and with the series."""
    _, without = _scrape(cluster, folder / "without.log")
    seconds, with_series = _scrape(cluster, folder / "with.log", "--allocation-metrics")
    return seconds, without, with_series


def _is_idle(operator: Operator) -> bool:
    """A new operator first decodes all slices, to count cards and to measure their shares."""
    before = process_figures.processor(operator.pid)
    time.sleep(_IDLE_SECONDS)
    return process_figures.processor(operator.pid) - before < 0.04 * _IDLE_SECONDS


def _scrape(cluster: Cluster, log: Path, *flags: str) -> tuple[float, float]:
    with Operator(cluster, log, "--mode=observe", "--no-leader-election", *flags) as operator:
        wait_for("the operator is ready", lambda: operator.get("/readyz")[0] == 200, 600)
        wait_for("the operator is idle", lambda: _is_idle(operator), 900)
        if flags:
            wait_for("the series", lambda: metric(operator, "device_allocated{"), 60)
        before = process_figures.processor(operator.pid)
        for _ in range(SCRAPES):
            operator.get("/metrics")
        seconds = (process_figures.processor(operator.pid) - before) / SCRAPES
        check_log(operator)
        return seconds, process_figures.peak(operator.pid)
