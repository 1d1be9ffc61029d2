"""What the API server's confirmation of drains costs the operator in a cluster with many claims."""

from __future__ import annotations

import gzip
import json
import time
from contextlib import closing
from pathlib import Path

from dra_core.control import maintenance
from dra_operator.process.resources import CLAIMS
from dra_testing.api.fault_proxy import Call, FaultProxy
from dra_testing.operator.bulk_objects import Harness, slice_body
from dra_testing.operator.faulty_operator import list_of
from dra_testing.operator.operator_process import GROUP, NAMESPACE, Operator
from dra_testing.programs import process_figures
from testcluster.cluster import Cluster
from testcluster.polling import wait_for
from testcluster.progress import Progress
from testcluster.repository import MANIFESTS

#: How many drains begin together.
BATCHES = (1, 50)
TIMEOUT = 900


def measure(
    cluster: Cluster, harness: Harness, claims: int, folder: Path, progress: Progress
) -> list[list[str]]:
    cluster.apply(MANIFESTS / "components/operator/devicemaintenance.yaml")
    harness.make_namespaces()
    with progress.step(f"{claims:,} pods and claims"):
        harness.make(claims)
    for count in BATCHES:
        pool = f"empty-{count}"
        cluster.api("POST", f"{GROUP}/resourceslices", slice_body(pool, pool, range(count)))
    account = cluster.service_account_kubeconfig(NAMESPACE, "dragoman-operator")
    flags = "--mode=observe", "--no-leader-election", "--resync-interval=86400"
    with (
        closing(FaultProxy(account, folder)) as proxy,
        Operator(cluster, folder / "log", *flags, account=proxy.kubeconfig) as operator,
    ):
        operator.wait_for("caches synced", timeout=TIMEOUT)
        time.sleep(10)  # what the start leaves to do is not the cost of a drain
        return [_drain_together(cluster, proxy, operator, count) for count in BATCHES]


def _drain_together(
    cluster: Cluster, proxy: FaultProxy, operator: Operator, count: int
) -> list[str]:
    def are_done() -> bool:
        items = cluster.api("GET", maintenance.PATH)["items"]
        return all(item.get("status", {}).get("phase") == "Done" for item in items)

    proxy.calls.clear()
    used_before = process_figures.processor(operator.pid)
    begun_at = time.monotonic()
    for number in range(count):
        spec = {"devices": [{"pool": f"empty-{count}", "device": f"dev-{number}"}]}
        body = {"metadata": {"name": f"drain-{count}-{number}"}, "spec": spec}
        cluster.api("POST", maintenance.PATH, maintenance.KIND | body)
    wait_for("all drains are Done", are_done, TIMEOUT, interval=0.5)
    seconds = time.monotonic() - begun_at
    used = process_figures.processor(operator.pid) - used_before
    pages = list(filter(list_of(CLAIMS), proxy.calls))
    reads = sum("continue=" not in call.query for call in pages)
    reference = sum(map(_seconds_to_parse, pages)) / reads
    return [str(count), str(reads), f"{used:.2f}", f"{used / reference:.1f}", f"{seconds:.0f}"]


def _seconds_to_parse(call: Call) -> float:
    body = call.received
    if not body.startswith(b"{"):
        body = gzip.decompress(body)
    before = time.thread_time()
    json.loads(body)
    return time.thread_time() - before
