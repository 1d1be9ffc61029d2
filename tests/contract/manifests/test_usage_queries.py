"""The manual's queries for who had which device, in Prometheus, against a recorded story."""

import json
import re
import subprocess
from collections import defaultdict
from datetime import UTC, datetime

import pytest
import yaml

from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.store import Store
from dra_operator.controllers import allocation_metrics
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import CLAIMS, SLICES
from dra_service.process.probes import ProbeServer
from dra_testing.e2e import advice
from dra_testing.objects import builders
from dra_testing.programs import prometheus
from testcluster.polling import wait_for

pytestmark = pytest.mark.slow

PAGE = advice.section("operate/metrics.md", "Who had which device")
WHO, HOURS = re.findall(r"(?s)```text\n(.*?)```", PAGE)
MINUTES = 300
MEMORY = {"memory": {"value": "40Gi"}}
A100 = {"productName": "A100"}
#: A whole card, one with four equal partitions, and one that claims share by memory.
DEVICES = [
    builders.device("gpu-0", {"uuid": "GPU-whole", "productName": "H100"}),
    *(builders.device(f"gpu-1-{n}", {"parentUUID": "GPU-parts"} | A100) for n in range(4)),
    builders.device("gpu-2", {"uuid": "GPU-shared"} | A100)
    | {"allowMultipleAllocations": True, "capacity": MEMORY},
]
#: Each claim's namespace, name, devices, pods, and first and last minute.
STORY = [
    ("team-a", "train-1", ["gpu-0"], ["train-1"], 1, 60),
    ("team-a", "train-2", ["gpu-0"], ["train-2"], 61, 180),  # the replacement
    ("team-b", "shared", ["gpu-1-0", "gpu-1-1", "gpu-1-2"], ["web-1", "web-2"], 1, 120),
    ("team-b", "shared", ["gpu-1-0", "gpu-1-1", "gpu-1-2"], ["web-2"], 121, 240),
    ("team-b", "notebook", ["gpu-0"], ["notebook"], 181, 210),
    ("team-c", "small", ["gpu-2=10Gi"], ["small"], 1, 120),
    ("team-c", "large", ["gpu-2=20Gi"], ["large"], 61, 120),
]
#: The minutes in which each replica's series are visible. They overlap at the change of leader.
LEADERS = {"operator-1": range(101), "operator-2": range(100, MINUTES)}
#: The driver restarts, so that its slice is missing.
WITHOUT_SLICE = range(95, 110)


def result(text):
    device, _, memory = text.partition("=")
    share = {"shareID": memory, "consumedCapacity": {"memory": memory}} if memory else {}
    return builders.result(builders.GPU, "node-1", device, **share)


class Replica:
    def __init__(self):
        self.metrics = Metrics()
        self.store = Store(ClusterCache(lambda: datetime.now(UTC)), self.metrics)
        allocation_metrics.export(self.store, self.metrics, lambda: True)

    def advance_to(self, minute):
        published = builders.resource_slice("node-1", *DEVICES, uid="slice")
        self.store.handle(SLICES, "DELETED" if minute in WITHOUT_SLICE else "ADDED", published)
        claims = {}
        for namespace, name, devices, pods, first, last in STORY:
            status = builders.allocated(*map(result, devices), pods={pod: pod for pod in pods})
            claim = builders.claim(name, builders.request("r"), namespace=namespace, status=status)
            claim["metadata"]["uid"] = name
            if first <= minute <= last:
                claims[name] = "ADDED", claim
            claims.setdefault(name, ("DELETED", claim))
        for event in claims.values():
            self.store.handle(CLAIMS, *event)


def exported_at(minute):
    replica = Replica()
    replica.advance_to(minute)
    return replica.metrics


def recorded_series():
    values = defaultdict(dict)
    for name, leading in LEADERS.items():
        replica = Replica()
        for minute in range(MINUTES):
            replica.advance_to(minute)
            text = replica.metrics.text() if minute in leading else ""
            for series, value in re.findall(r"(?m)^(\w+_allocated{.*)} (\S+)", text):
                values[f'{series},instance="{name}"}}'][minute] = value
    for series, by_minute in values.items():
        texts = (by_minute.get(minute, "stale") for minute in range(MINUTES))
        yield {"series": series, "values": " ".join(texts)}


def test_the_queries_tell_the_story(promtool, tmp_path):
    def case(query, samples):
        expected = [{"labels": labels, "value": value} for labels, value in samples.items()]
        return {"expr": query, "eval_time": f"{MINUTES}m", "exp_samples": expected}

    def who(card, minute):
        return re.sub(r"@ \d+", f"@ {60 * minute}", WHO).replace("CARD", card)

    def of_team(team, **labels):
        pairs = [f'{name}="{value}"' for name, value in {"namespace": team, **labels}.items()]
        return "{" + ",".join(pairs) + "}"

    panels = json.loads((prometheus.MONITORING / "dashboard.json").read_text())["panels"]
    [on_dashboard] = [p["targets"][0]["expr"] for p in panels if "Card-hours" in p["title"]]
    hours = {
        of_team("team-a", driver=builders.GPU, model="H100"): 3,
        of_team("team-b", driver=builders.GPU, model="A100"): 0.75 * 4,
        of_team("team-b", driver=builders.GPU, model="H100"): 0.5,
        of_team("team-c", driver=builders.GPU, model="A100"): 0.25 * 2 + 0.5,
    }
    device_hours = dict(zip(hours, (3, 3 * 4, 0.5, 2 + 1), strict=True))
    for_devices, for_cards = re.search(r"device-hours.*`(\w+)` instead of `(\w+)`", PAGE).groups()
    partitions = [of_team("team-b", claim="shared", device=f"gpu-1-{n}") for n in range(3)]
    cases = [
        case(
            who("GPU-whole", 100),
            {of_team("team-a", claim="train-2", pod="train-2", device="gpu-0"): 1},
        ),
        case(who("GPU-whole", 250), {}),
        case(who("GPU-parts", 105), dict.fromkeys(partitions, 0.25)),
        case(HOURS, hours),
        case(HOURS.replace(for_cards, for_devices), device_hours),
        case(on_dashboard.replace("$driver", ".*").replace("$__range", "1d"), hours),
    ]
    test = {"interval": "1m", "input_series": [*recorded_series()], "promql_expr_test": cases}
    (tmp_path / "tests.yaml").write_text(json.dumps({"tests": [test]}))
    command = [promtool, "test", "rules", str(tmp_path / "tests.yaml")]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("honor_labels", [True, False])
def test_the_check_of_the_scrape_job_needs_honor_labels(tmp_path, honor_labels):
    """Debian's Prometheus cannot discover pods, so the target has the labels of a found one."""
    setup = advice.section("operate/monitoring.md", "Set up monitoring")
    check = re.search(r"`(dra_operator_devices_in_use.*?)`", setup)[1]
    section = advice.section("operate/monitoring.md", "Without the Prometheus Operator")
    [job] = yaml.safe_load(re.search(r"(?s)```yaml\n(.*?)```", section)[1])
    job["honor_labels"] = honor_labels
    del job["kubernetes_sd_configs"]
    metrics = Metrics()
    metrics.devices_in_use.labels("team-a", "gpu").set(1)
    server = ProbeServer(("127.0.0.1", 0), {}, {"/metrics": metrics.text})
    server.start()
    discovered = {
        "__meta_kubernetes_namespace": "dragoman-system",
        "__meta_kubernetes_pod_name": "operator-1",
        "__meta_kubernetes_pod_container_port_name": "probes",
    }
    job["static_configs"] = [{"targets": [f"127.0.0.1:{server.port}"], "labels": discovered}]
    try:
        with prometheus.running(tmp_path, {"groups": []}, {}, [job]) as running:
            wait_for("a scrape", lambda: running.query("dra_operator_devices_in_use"), 60)
            found = running.get("query", query=check)["result"]
    finally:
        server.stop()
    assert [item["metric"]["namespace"] for item in found] == (["team-a"] if honor_labels else [])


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
    assert owners == {("team-a", "train-1"), ("team-b", None), ("team-c", "small")}
