"""Commands tell what the objects say: who holds a device, and why a driver or scheduler fails."""

import copy
import json

import pytest
import yaml

from dra_cli.commands.drain import forecast as drain_forecast
from dra_core import wire
from dra_core.cluster.inventory import is_noted
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.control import maintenance
from dra_core.model.devices import DeviceId
from dra_core.model.taints import Effect
from dra_core.wire import reduced
from dra_testing.programs.command_line import CASES, dra

GPU = DeviceId("gpu.nvidia.com", "a", "gpu-0")


def load(name):
    return list(yaml.safe_load_all((CASES / f"{name}.yaml").read_text()))


def of_kind(objects, kind):
    return [item for item in objects if item["kind"] == kind]


def run(command, objects):
    return dra(*command.split(), "-f", "-", stdin=json.dumps({"kind": "List", "items": objects}))


def test_the_pods_of_a_group_are_those_of_its_claim():
    objects = load("group-runs")
    row = "gpu.nvidia.com a gpu-0 used default/w0, default/w1 held by PodGroup default/all"
    assert row in run("devices", objects).rows
    explained = run("explain claim/all-gpu", objects).out
    assert "in use by pod w0, w1; PodGroup all holds it\n" in explained
    simulated = run("simulate --without a/gpu-0", objects)
    assert simulated.status == 1
    assert simulated.out.count("loses its place") == 2
    assert all(map(is_noted, of_kind(objects, "Pod"))), "dra devices would not read them"


@pytest.mark.parametrize(
    ("part", "change"),
    [
        ("spec", {"schedulingGroup": {"podGroupName": "other"}}),
        ("spec", {"nodeName": ""}),
        ("spec", {"resourceClaims": []}),
        ("status", {"phase": "Succeeded"}),
        ("metadata", {"namespace": "other"}),
    ],
)
def test_a_pod_that_does_not_use_the_claim_of_the_group_is_left_out(part, change):
    objects = load("group-runs")
    of_kind(objects, "Pod")[1][part].update(change)
    assert "used default/w0 held by" in run("devices", objects).rows[1]


def test_the_pods_of_a_group_move_to_one_device_if_the_group_is_made_anew():
    objects = load("group-runs")
    of_kind(objects, "ResourceSlice")[0]["spec"]["devices"].append({"name": "gpu-1"})
    simulated = run("simulate --without a/gpu-0", objects)
    assert simulated.out.count("gpu-1") == 2
    assert "PodGroup default/all keeps its devices until it is deleted" in simulated.err
    cluster = ClusterSnapshot(whole=True)
    cluster.add(objects)
    condition, forecast, bare = drain_forecast.lines(cluster, [GPU])
    assert condition.startswith("PodGroup default/all keeps")
    assert forecast == "All 2 evicted pods would find other devices."
    assert bare == "This assumes that you recreate 2 pods without a controller."


def test_a_waiting_pod_learns_which_group_has_the_device():
    waiting = [item for item in load("two-terms") if item["kind"] in ("Pod", "ResourceClaim")]
    assert "PodGroup default/all (2 pods)" in run("explain -A", load("group-runs") + waiting).out


@pytest.mark.parametrize("new_pods", [0, 2])
def test_a_drain_names_the_group_that_holds_the_claim(new_pods):
    objects = load("group-runs")
    claim = reduced.claim(of_kind(objects, "ResourceClaim")[0])
    pods = [reduced.pod(pod) for pod in of_kind(objects, "Pod")[:new_pods]]
    (group,) = maintenance.groups([(claim, pods)])
    metadata = {
        "name": "m",
        "uid": "m",
        "generation": 1,
        "resourceVersion": "1",
        "creationTimestamp": "2026-01-01T00:00:00Z",
    }
    drain = maintenance.Maintenance.read(
        {
            "metadata": metadata,
            "spec": {"devices": [GPU._asdict()], "maxTerminating": 5, "dryRun": False},
        }
    )
    spec = {"taint": {"key": maintenance.TAINT_KEY, "effect": "NoSchedule"}}
    kind = {"apiVersion": wire.API_VERSION, "kind": "DeviceTaintRule"}
    rules = {(GPU, Effect.NO_SCHEDULE): wire.read({**kind, "metadata": metadata, "spec": spec})}
    assert maintenance.obstacle(group, drain, [GPU], rules) == (
        "PodGroup default/all holds the claim, which keeps its device even without pods; "
        "delete the PodGroup and its pods"
    )


@pytest.mark.parametrize("reason", ["InvalidPool", "DiscoveryFailed", "PoolNameConflict"])
@pytest.mark.parametrize("command", ["explain -A", "doctor"])
def test_the_event_of_a_driver_without_devices_is_quoted(command, reason):
    objects = load("invalid-pool")
    (event,) = of_kind(objects, "Event")
    event["reason"] = reason
    printed = run(command, objects).out
    assert f"offers no devices on a; Event {reason}: {event['message']}" in printed
    assert "install or start the driver" not in printed
    of_kind(objects, "ResourceSlice")[0]["spec"]["driver"] = "gpu.nvidia.com"
    assert reason not in run(command, objects).out


def test_the_event_of_another_controller_is_not_taken_for_that_of_a_driver():
    objects = load("invalid-pool")
    about = {"apiVersion": "example.com/v1", "kind": "AddressPool", "name": "a"}
    of_kind(objects, "Event")[0]["involvedObject"] = about
    assert "InvalidPool" not in run("doctor", objects).out


def test_equal_pods_with_different_messages_of_their_scheduler_are_two_groups():
    red, blue = run("explain -A", load("two-messages")).out.split("pod blue/train is pending")
    assert "pod red/train is pending" in red
    assert "says: queue red is over its quota" in red
    assert "says: queue blue does not exist" in blue


def test_messages_that_differ_only_in_the_name_of_the_pod_are_one_group():
    objects = load("two-messages")
    for pod in of_kind(objects, "Pod"):
        message = f"no room for {pod['metadata']['namespace']}/train."
        pod["status"]["conditions"][0]["message"] = message
    assert "pods red/train, blue/train are pending" in run("explain -A", objects).out


def test_messages_that_are_not_shown_split_no_group_and_those_of_an_autoscaler_do():
    objects = load("two-messages")
    for item in of_kind(objects, "ResourceSlice"):
        item["spec"]["devices"] = []
    assert "pods red/train, blue/train are pending" in run("explain -A", objects).out
    for namespace in ("red", "blue"):
        event = {"apiVersion": "v1", "kind": "Event", "reason": "NotTriggerScaleUp"}
        event["metadata"] = {"name": "e", "namespace": namespace}
        event["involvedObject"] = {"kind": "Pod", "name": "train"}
        objects.append(event | {"message": f"group {namespace} is full"})
    printed = run("explain -A", objects).out
    assert "group red is full" in printed
    assert "group blue is full" in printed


@pytest.mark.parametrize("command", ["explain -A", "doctor", "simulate"])
def test_the_slice_of_a_device_with_two_terms_is_named(command):
    templates = of_kind(load("group-runs"), "ResourceClaimTemplate")
    printed = run(command, load("two-terms") + templates).out
    assert "device gpu-0 in ResourceSlice fabric-gpu.nvidia.com has 2 terms" in printed
    assert "has devices for all requests" not in printed


@pytest.mark.parametrize(("position", "fits"), [(0, True), (1, False)])
def test_two_terms_matter_only_if_the_scheduler_chooses_that_device(position, fits):
    objects = load("two-terms")
    devices = of_kind(objects, "ResourceSlice")[0]["spec"]["devices"]
    valid = copy.deepcopy(devices[0]) | {"name": "valid"}
    valid["nodeSelector"]["nodeSelectorTerms"].pop()
    devices.insert(position, valid)
    assert ("has 2 terms" not in run("explain -A", objects).out) == fits


def test_two_terms_on_one_node_fail_the_pod_for_the_others():
    objects = load("two-terms")
    other = load("two-messages")
    objects += [of_kind(other, "Node")[1], of_kind(other, "ResourceSlice")[1]]
    device = of_kind(objects, "ResourceSlice")[0]["spec"]["devices"][0]
    device["nodeSelector"]["nodeSelectorTerms"][1]["matchExpressions"][0]["values"] = ["c"]
    assert "has 2 terms" in run("explain -A", objects).out
