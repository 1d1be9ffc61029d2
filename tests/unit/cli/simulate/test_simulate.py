"""``dra simulate`` with files and batches, and the search for claims with many combinations."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from dra_core.allocation.allocator.search import Answer, allocate
from dra_core.allocation.explaining import scheduler_timeout
from dra_core.allocation.reasons import SearchStopped
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.wire import claim_from_json
from dra_testing.differential.random_clusters import GPU
from dra_testing.objects import builders
from dra_testing.objects.builders import resource
from dra_testing.objects.hard_claims import HARD, ORDINARY, aligned, devices, line, request
from dra_testing.programs.command_line import dra


def search(asked: Any, limit: int) -> Answer:
    cluster = ClusterSnapshot(whole=True)
    cluster.add(asked["objects"])
    stored = cluster.objects["ResourceClaim"]
    claims = [claim_from_json(stored["default", name]) for name in asked["claims"]]
    return allocate(claims, cluster.classes, cluster.nodes()[0], cluster.devices, limit)


@pytest.mark.parametrize("name", HARD)
def test_many_combinations_need_few_attempts(name: str) -> None:
    asked, fits = HARD[name]
    assert (search(asked, 20_000).chosen is not None) == fits


def test_a_dead_end_on_one_numa_node_is_one_on_all_that_are_like_it() -> None:
    asked = aligned([number // 16 for number in range(128)], 9, 9, 9, 9, 10, 10, 11, 11, 12)
    assert search(asked, 100_000).chosen is None


def test_the_limit_of_the_search_and_that_of_the_scheduler() -> None:
    asked, _ = HARD["64 of 128 CPUs by NUMA node, two nodes free"]
    with pytest.raises(SearchStopped, match="timed out trying to allocate devices"):
        search(asked, 100)
    assert scheduler_timeout.is_slow(search(asked, 20_000))
    assert not scheduler_timeout.is_slow(
        search(HARD["8 aligned pairs, one NIC elsewhere"][0], 20_000)
    )


class Simulator:
    def __init__(self, folder: Path) -> None:
        self._file = folder / "input.json"

    def batch(self, *lines: Any, options: tuple[str, ...] = (), status: int = 0) -> list[Any]:
        self._file.write_text("\n".join(x if isinstance(x, str) else json.dumps(x) for x in lines))
        printed = dra("simulate", "--batch", self._file, *options)
        assert printed.status == status
        return list(map(json.loads, printed.out.splitlines()))

    def run(self, objects: list[Any], *words: str, status: int = 0) -> list[str]:
        self._file.write_text(json.dumps({"kind": "List", "items": objects}))
        printed = dra("simulate", "-f", self._file, *words)
        assert printed.status == status
        return (printed.err if status == 2 else printed.out).splitlines()


@pytest.fixture
def simulate(tmp_path: Path) -> Simulator:
    return Simulator(tmp_path)


def test_a_batch_has_an_allocation_nothing_or_an_error(simulate: Simulator) -> None:
    one = ORDINARY["1 of 8 GPUs"][0] | {"id": "one", "claims": ["default/c0"]}
    many = line({GPU: devices(range(8))}, {"requests": [request("gpu", 33)]})
    fits, full, failed = simulate.batch(one, ORDINARY["4 of 8 GPUs, 5 in use"][0] | {"id": 2}, many)
    here = {"key": "metadata.name", "operator": "In", "values": ["n"]}
    allocation = {
        "devices": {"results": [{"request": "gpu", "driver": GPU, "pool": "n", "device": "d0"}]},
        "nodeSelector": {"nodeSelectorTerms": [{"matchFields": [here]}]},
    }
    assert fits == {"id": "one", "claims": [{"name": "default/c0", "allocation": allocation}]}
    assert full == {"id": 2, "claims": [{"name": "c0"}]}
    assert "exceeds the claim limit of 32" in failed["error"]


def test_an_invalid_line_does_not_end_the_batch(simulate: Simulator) -> None:
    good = ORDINARY["1 of 8 GPUs"][0]
    wrong = [{"claims": ["x"]}, {"node": 1}, {"objects": [{}]}, {"featureGates": {"A": "on"}}]
    wrong.append({"objects": [{"kind": "ResourceSlice", "metadata": {"name": "s"}}]})
    *failed, last = simulate.batch("{", *(good | item for item in wrong), good, status=2)
    assert [item["error"].partition(":")[0] for item in failed] == [
        f"line {n}" for n in range(1, 7)
    ]
    assert "allocation" in last["claims"][0]


@pytest.mark.parametrize(("version", "fits"), [("1.34", True), ("1.35", False)])
def test_1_34_allocates_from_an_incomplete_pool(
    version: str, fits: bool, simulate: Simulator
) -> None:
    asked = line({GPU: devices([0])}, {"requests": [request("gpu")]}) | {"featureGates": {}}
    asked["objects"][2]["spec"]["pool"]["resourceSliceCount"] = 2
    (found,) = simulate.batch(asked, options=("--kubernetes-version", version))
    assert ("allocation" in found["claims"][0]) == fits


def cluster(*sizes: int) -> list[Any]:
    """Nodes with so many GPUs, and templates for one and for two."""
    objects = [resource("DeviceClass", GPU, {})]
    for number, size in enumerate(sizes, start=1):
        name, status = f"node-{number}", {"allocatable": {"cpu": "4", "pods": "10"}}
        objects.append(builders.node(name, status=status))
        objects.append(builders.resource_slice(name, *devices(range(size)), name=name))
    for name, count in (("one", 1), ("two", 2)):
        objects.append(builders.template(name, request("gpu", count)))
    return objects


def workload(name: str, template: str, kind: str = "Deployment", **spec: Any) -> Any:
    claims = [{"name": "gpu", "resourceClaimTemplateName": template}]
    pod = {"spec": {"containers": [{"name": "main"}], "resourceClaims": claims}}
    return {"kind": kind, "metadata": {"name": name}, "spec": {"template": pod, **spec}}


def running(name: str, node: str, device: str, owner: str = "web-1") -> list[Any]:
    status = builders.allocated(builders.result(GPU, node, device, "gpu"), pods={name: name})
    owners = [{"kind": "ReplicaSet", "name": owner, "controller": True}] * bool(owner)
    pod = {
        "kind": "Pod",
        "metadata": {"name": name, "uid": name, "ownerReferences": owners},
        "spec": workload("", "one")["spec"]["template"]["spec"] | {"nodeName": node},
        "status": {
            "phase": "Running",
            "resourceClaimStatuses": [{"name": "gpu", "resourceClaimName": name}],
        },
    }
    return [pod, resource("ResourceClaim", name, {}, status=status)]


def test_replicas_are_placed_until_devices_are_scattered(simulate: Simulator) -> None:
    lines = simulate.run([*cluster(3, 3), workload("train", "two", replicas=3)], status=1)
    assert lines[0] == (
        "deployment default/train: 2 of 3 replicas would run; request gpu needs 2 devices on one "
        "node, and no node has more than 1 available"
    )
    assert lines[-2:] == [
        f"  replica 1 on node-1: {GPU}/node-1/d0, {GPU}/node-1/d1",
        f"  replica 2 on node-2: {GPU}/node-2/d0, {GPU}/node-2/d1",
    ]
    assert "2 are free, but no node has 2;" in lines[1]


def test_room_is_counted_for_each_workload_after_all_have_their_pods(simulate: Simulator) -> None:
    wanted = [workload("a", "one"), workload("b", "one", "Job", parallelism=9, completions=2)]
    wanted.append(workload("c", "one", "DaemonSet"))
    found = json.loads("".join(simulate.run([*cluster(4, 4), *wanted], "-o", "json")))
    counts = [(item["replicas"], item["fitting"], item["room"]) for item in found["workloads"]]
    assert counts == [(1, 1, 3), (2, 2, 3), (2, 2, None)]
    (first, *_) = simulate.run([*cluster(4, 4), wanted[0]], "--replicas=8", "-n", "ml")
    assert first == "deployment ml/a: 8 of 8 replicas would run; there is room for 8 in all"


def test_a_running_workload_counts_as_replaced(simulate: Simulator) -> None:
    objects = [*cluster(2), *running("web-1-a", "node-1", "d0")]
    assert "2 of 2" in simulate.run([*objects, workload("web", "one", replicas=2)])[0]
    assert "1 of 2" in simulate.run([*objects, workload("new", "one", replicas=2)], status=1)[0]


def test_without_a_node_or_device_its_pods_look_for_another(simulate: Simulator) -> None:
    objects = [*cluster(2, 1), *running("bare", "node-1", "d0", ""), *running("a", "node-1", "d1")]
    assert simulate.run(objects, "--without", "node-1", status=1)[:2] == [
        f"pod default/a loses its place, is recreated, and would run on node-2: {GPU}/node-2/d0",
        (
            "pod default/bare loses its place, has no controller; a copy would not run: each "
            "device for request gpu is in use"
        ),
    ]
    assert len(simulate.run(objects, "--without", "device/node-1/d1")) == 1
    assert simulate.run(objects, "--without", "node/node-2") == ["no pod would lose a device"]
    error = simulate.run(objects, "--without", "d0", status=2)[-1]
    choices = error.partition("2 devices are named 'd0'; use a full name: ")[2].split(", ")
    assert [name.partition("/")[2] for name in choices] == ["node-1/d0", "node-2/d0"]
    assert "no node or device 'x'" in simulate.run(objects, "--without", "x", status=2)[-1]
    assert "no workload" in simulate.run(objects, status=2)[-1]


def test_a_misspelt_field_is_named(tmp_path: Path) -> None:
    asked = {"name": "gpu", "exactly": {"deviceClassName": GPU, "cuont": 2}}
    claim = resource("ResourceClaim", "two", {"devices": {"requests": [asked]}})
    spec = {"containers": [{"name": "main", "image": "busybox"}]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec}
    objects = [*ORDINARY["1 of 8 GPUs"][0]["objects"], claim, pod]
    (tmp_path / "a.json").write_text(json.dumps({"kind": "List", "items": objects}))
    done = dra("simulate", "-f", tmp_path / "a.json")
    assert "ResourceClaim two: spec.devices.requests[0].exactly.cuont" in done.err
