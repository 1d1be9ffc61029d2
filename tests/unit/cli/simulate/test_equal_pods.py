"""Pods that are equal share their result, and all others get their own."""

import json

import pytest

from dra_cli.commands.drain import forecast as drain_forecast
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.model.devices import DeviceId
from dra_testing.objects import builders
from dra_testing.objects.small_clusters import (
    GPU,
    HOST,
    node,
    pod_spec,
    running,
    template,
    workload,
)
from dra_testing.programs import work
from dra_testing.programs.command_line import dra

WEB = {"topologyKey": HOST, "labelSelector": {"matchLabels": {"app": "web"}}}
REPELS_WEB = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [WEB]}}


def forecast(objects, devices):
    snapshot = ClusterSnapshot(whole=True)
    snapshot.add(objects)
    return "\n".join(drain_forecast.lines(snapshot, devices))


def simulate(objects, *flags):
    return dra("simulate", "-f", "-", *flags, stdin=json.dumps({"kind": "List", "items": objects}))


@pytest.mark.parametrize("affinity", [{}, REPELS_WEB], ids=["plain", "beside an anti-affinity"])
def test_the_preview_of_a_drain_is_linear(affinity):
    def cost(nodes):
        bystander = builders.pod("web", builders.pod_spec(nodeName="n0", affinity=affinity))
        objects = [template(), bystander]
        for name in (f"n{number}" for number in range(nodes)):
            claim, pod = running(f"pod-{name}", f"{name}/gpu-0", "Job")
            pod["metadata"]["labels"]["job-name"] = name
            objects += [*node(name, 1), claim, pod]
        devices = {DeviceId(GPU, f"n{number}", "gpu-0") for number in range(nodes)}
        assert f"{nodes} of {nodes} evicted pods would find no device" in forecast(objects, devices)
        return work.steps(lambda: forecast(objects, devices))

    assert cost(60) < 10 * cost(6)


@pytest.mark.parametrize(
    ("part", "difference"),
    [
        ("spec", {"nodeSelector": {HOST: "old"}}),
        ("spec", {"overhead": {"cpu": "64"}}),
        ("spec", {"resources": {"requests": {"cpu": "64"}}}),
        ("metadata", {"labels": {"app": "web"}}),
    ],
    ids=["node selector", "overhead", "pod-level resources", "a label that a pod repels"],
)
def test_a_pod_that_fits_is_not_taken_for_one_that_does_not(part, difference):
    stuck, fitting = running("a", "old/gpu-0", "Job"), running("b", "old/gpu-1", "Job")
    stuck[1][part] |= difference
    neighbour = running("c", "new/gpu-1", "Job")
    neighbour[1]["spec"]["affinity"] = REPELS_WEB
    objects = [*node("old", 2), *node("new", 2), template(), *stuck, *fitting, *neighbour]
    text = forecast(objects, {DeviceId(GPU, "old", "gpu-0"), DeviceId(GPU, "old", "gpu-1")})
    assert text.startswith("1 of 2 evicted pods would find no device")


def test_the_cost_of_a_node_does_not_grow_with_the_room_on_a_fabric():
    def cost(nodes, room):
        objects = [item for number in range(nodes) for item in node(f"n{number}", 0)]
        fabric = builders.resource_slice("fabric", *(builders.device(f"d{n}") for n in range(room)))
        del fabric["spec"]["nodeName"]
        fabric["spec"]["allNodes"] = True
        objects += [fabric, template(), workload()]
        assert f"room for {room}" in simulate(objects).out
        return work.steps(lambda: simulate(objects))

    def cost_of_20_nodes(room):
        return cost(25, room) - cost(5, room)

    assert cost_of_20_nodes(room=20) < 3 * cost_of_20_nodes(room=2)


def test_workloads_that_differ_have_their_own_room():
    large = workload(pod_spec(resources={"requests": {"cpu": "3"}}), name="large")
    text = simulate([*node("n", 8), template(), workload(name="small"), large]).out
    assert "room for 7" in text
    assert "room for 2" in text


def test_a_pod_is_tried_again_once_another_has_the_device_that_needs_too_much_cpu():
    costly = {"nodeAllocatableResources": {"cpu": {"overhead": {"perPod": "6"}}}}
    fabric = builders.resource_slice(None, {"name": "a", **costly}, {"name": "b"}, pool="fabric")
    objects = [*node("old", 3), fabric, template()]
    for name in ("n1", "n2"):
        objects += node(name, 0, declaredFeatures=["DRANodeAllocatableResources"])
    for number, cpu in enumerate(["3", "1", "3"]):
        claim, pod = running(f"pod-{number}", f"old/gpu-{number}", "Job")
        pod["spec"]["containers"][0]["resources"] = {"requests": {"cpu": cpu}}
        objects += [claim, pod]
    text = forecast(objects, {DeviceId(GPU, "old", f"gpu-{number}") for number in range(3)})
    assert text.startswith("1 of 3 evicted pods would find no device")
