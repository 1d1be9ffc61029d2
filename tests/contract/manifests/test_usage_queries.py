"""The manual's queries for who had which device, in Prometheus, against a recorded story."""

import json
import re
import subprocess
from collections import defaultdict
from datetime import UTC, datetime

import pytest

from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.store import Store
from dra_operator.controllers import allocation_metrics
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import CLAIMS
from dra_service.process.probes import ProbeServer
from dra_testing.e2e import advice
from dra_testing.objects import builders
from dra_testing.programs import prometheus
from testcluster.polling import wait_for

pytestmark = pytest.mark.slow

WHO, HOURS = re.findall(
    r"(?s)```text\n(.*?)```", advice.section("operate/monitoring.md", "Who had which device")
)
MINUTES = 300
#: Each claim's namespace, name, devices, pods, and first and last minute.
STORY = [
    ("team-a", "train-1", ["gpu-0", "gpu-1"], ["train-1"], 1, 60),
    ("team-a", "train-2", ["gpu-0", "gpu-1"], ["train-2"], 61, 180),  # the replacement
    ("team-b", "shared", ["gpu-2"], ["web-1", "web-2"], 1, 120),
    ("team-b", "shared", ["gpu-2"], ["web-2"], 121, 240),
    ("team-b", "notebook", ["gpu-0"], ["notebook"], 181, 210),
]
#: The minutes in which each replica's series are visible. They overlap at the change of leader.
LEADERS = {"operator-1": range(101), "operator-2": range(100, MINUTES)}


def exported_at(minute):
    metrics = Metrics()
    store = Store(ClusterCache(lambda: datetime.now(UTC)), metrics)
    allocation_metrics.export(store, metrics, lambda: True)
    for namespace, name, devices, pods, first, last in STORY:
        if first <= minute <= last:
            results = (builders.result(builders.GPU, "node-1", device) for device in devices)
            status = builders.allocated(*results, pods={pod: pod for pod in pods})
            claim = builders.claim(name, builders.request("r"), namespace=namespace, status=status)
            claim["metadata"]["uid"] = name
            store.handle(CLAIMS, "ADDED", claim)
    return metrics


def recorded_series():
    minutes = defaultdict(set)
    for minute in range(MINUTES):
        for series in re.findall(r"(?m)^(\w+_allocated{.*)} 1", exported_at(minute).text()):
            for leader in (name for name, leading in LEADERS.items() if minute in leading):
                minutes[f'{series},instance="{leader}"}}'].add(minute)
    for series, present in minutes.items():
        values = ("1" if minute in present else "stale" for minute in range(MINUTES))
        yield {"series": series, "values": " ".join(values)}


def test_the_queries_tell_the_story(promtool, tmp_path):
    def case(query, samples):
        expected = [{"labels": labels, "value": value} for labels, value in samples.items()]
        return {"expr": query, "eval_time": f"{MINUTES}m", "exp_samples": expected}

    def who(device, minute):
        return re.sub(r"@ \d+", f"@ {60 * minute}", WHO).replace("gpu-0", device)

    cases = [
        case(who("gpu-0", 30), {'{namespace="team-a",claim="train-1",pod="train-1"}': 1}),
        case(who("gpu-0", 100), {'{namespace="team-a",claim="train-2",pod="train-2"}': 1}),
        case(who("gpu-0", 200), {'{namespace="team-b",claim="notebook",pod="notebook"}': 1}),
        case(who("gpu-0", 250), {}),
        case(who("gpu-2", 30), {'{namespace="team-b",claim="shared"}': 1}),
        case(HOURS, {'{namespace="team-a"}': 6, '{namespace="team-b"}': 4.5}),
    ]
    test = {"interval": "1m", "input_series": [*recorded_series()], "promql_expr_test": cases}
    (tmp_path / "tests.yaml").write_text(json.dumps({"tests": [test]}))
    command = [promtool, "test", "rules", str(tmp_path / "tests.yaml")]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_a_shared_claim_does_not_get_the_name_of_the_operators_pod(tmp_path):
    server = ProbeServer(("127.0.0.1", 0), {}, {"/metrics": exported_at(30).text})
    server.start()
    pods = {"operator-1": f"127.0.0.1:{server.port}"}
    try:
        with prometheus.running(tmp_path, {"groups": []}, pods) as running:

            def found():
                return running.get("query", query="dra_operator_device_allocated")["result"]

            labels = [item["metric"] for item in wait_for("a scrape", found, 60)]
    finally:
        server.stop()
    owners = {(item["namespace"], item.get("pod")) for item in labels}
    assert owners == {("team-a", "train-1"), ("team-b", None)}
