"""The preview of a drain and ``dra simulate --without`` give one answer."""

import random
import re

import pytest

from dra_cli.commands.drain import forecast
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.model.devices import DeviceId
from dra_testing.objects import builders, small_clusters
from dra_testing.operator.drain_commands import DRIVER, RESOURCES, partition
from dra_testing.programs import work

CORE = "/api/v1"
#: What the pods of each claim template accept.
SELECTORS = {
    "any": "true",
    "big": f"device.attributes['{DRIVER}'].model == 'big'",
    "whole": f"device.attributes['{DRIVER}'].whole",
    "region": f"!device.attributes['{DRIVER}'].whole",
}


def board(name, model):
    regions = [
        partition(f"{name}-r{n}", {"model": model, "whole": False}, **{name: 1}) for n in (0, 1)
    ]
    return [partition(name, {"model": model, "whole": True}, **{name: 2}), *regions]


def request(template):
    return builders.request("r", DRIVER, selectors=builders.selectors(SELECTORS[template]))


@pytest.fixture
def lab(lab):
    lab.publish()
    lab.api.ok("POST", f"{RESOURCES}/deviceclasses", builders.device_class(DRIVER, DRIVER))
    for name in SELECTORS:
        path = f"{RESOURCES}/namespaces/default/resourceclaimtemplates"
        lab.api.ok("POST", path, builders.template(name, request(name)))
    return lab


def add_node(lab, name, *devices):
    status = {"allocatable": {"cpu": "8", "pods": "110"}}
    lab.api.ok("POST", f"{CORE}/nodes", builders.node(name) | {"status": status})
    lab.publish(*devices, pool=name)


def add_pod(lab, name, template, device, *, has_controller=True):
    node, _, device = device.partition("/")
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": name, "uid": name}
    owners = [owner | {"controller": True}] if has_controller else []
    spec = builders.pod_spec(builders.from_template(template), nodeName=node)
    pods = f"{CORE}/namespaces/default/pods"
    uid = lab.api.ok("POST", pods, builders.pod(name, spec, ownerReferences=owners))["metadata"][
        "uid"
    ]
    made = [{"name": "gpu", "resourceClaimName": name}]
    status = {"phase": "Running", "resourceClaimStatuses": made}
    lab.api.ok("PATCH", f"{pods}/{name}/status", {"status": status})
    claims = f"{RESOURCES}/namespaces/default/resourceclaims"
    user = {"apiVersion": "v1", "kind": "Pod", "name": name, "uid": uid, "controller": True}
    lab.api.ok("POST", claims, builders.claim(name, request(template), ownerReferences=[user]))
    status = builders.allocated(builders.result(DRIVER, node, device), node=node, pods={name: uid})
    lab.api.ok("PATCH", f"{claims}/{name}/status", {"status": status})


def previewed(lab, arguments):
    """Returns the fate of each pod that the preview names: "runs", "luck" or "stuck"."""
    fates = {}
    section = ""
    for line in lab.run(f"drain {arguments} --dry-run=client").out.splitlines():
        if evicted := re.match(r"  pod default/(\S+): would be evicted", line):
            fates[evicted[1]] = "runs"
        elif "find no device" in line:
            section = "luck" if "only with luck" in line else "stuck"
        elif named := re.fullmatch(r"  pod default/(\S+)", line):
            fates[named[1]] = section
        elif re.match(r"  (any|up to) \d+ of these", line):
            fates |= dict.fromkeys(re.findall(r"default/([\w-]+)", line), "luck")
    return fates


def simulated(lab, names):
    flags = " ".join(f"--without={name}" for name in names)
    fates = {}
    for item in lab.dra(f"simulate {flags} -o json").json()["workloads"]:
        fates[item["name"]] = "runs" if item["fitting"] else "stuck"
        if item["dependsOnLuck"]:
            fates[item["name"]] = "luck"
    for line in lab.dra(f"simulate {flags}").out.splitlines():
        if equal := re.match(r"pods (.*) lose their places", line):
            fates |= dict.fromkeys(re.findall(r"default/([\w-]+)", equal[1]), "luck")
    return fates


@pytest.mark.parametrize("has_controller", [True, False], ids=["ReplicaSets", "bare pods"])
def test_the_preview_names_the_pod_that_needs_luck(lab, has_controller):
    big, small = ({"model": model, "whole": True} for model in ("big", "small"))
    add_node(lab, "old", builders.device("d0", big), builders.device("d1", big))
    add_node(lab, "new", builders.device("d0", big), builders.device("d1", small))
    add_pod(lab, "a-picky", "big", "old/d0", has_controller=has_controller)
    add_pod(lab, "b-any", "any", "old/d1", has_controller=has_controller)
    assert previewed(lab, "--node=old") == {"a-picky": "luck", "b-any": "runs"}
    assert simulated(lab, ["old"]) == {"a-picky": "luck", "b-any": "runs"}
    assert "would find other devices" not in lab.run("drain --node=old --dry-run=client").out


@pytest.mark.parametrize(
    ("names", "displaced"),
    [
        pytest.param(["n1/b0"], {"first", "second"}, id="a whole board"),
        pytest.param(["n1/b0-r0"], {"first"}, id="a region spares its sibling"),
        pytest.param(["n1/b0", "n1/b0-r1"], {"first", "second"}, id="a board and its region"),
        pytest.param(["n1", "n1/b0"], {"first", "second"}, id="a node and its board"),
    ],
)
def test_without_takes_the_partitions_that_a_drain_takes(lab, names, displaced):
    add_node(lab, "n1", *board("b0", "big"))
    add_pod(lab, "first", "region", "n1/b0-r0")
    add_pod(lab, "second", "region", "n1/b0-r1")
    assert simulated(lab, names).keys() == displaced


def test_without_takes_what_another_driver_publishes_for_the_card(lab):
    address = {"resource.kubernetes.io/pciBusID": "0000:3b:00.0"}
    add_node(lab, "n1", builders.device("twin", address | {"model": "big", "whole": True}))
    lab.publish(builders.device("gpu", address | {"uuid": "GPU-1234"}), driver="gpu.example.com")
    add_pod(lab, "user", "any", "n1/twin")
    assert previewed(lab, "GPU-1234") == {"user": "stuck"}
    assert simulated(lab, ["GPU-1234"]) == {"user": "stuck"}


def add_random_cluster(lab, draw):
    """Returns the names of its devices, and of those that pods use."""
    names = []
    used = []
    for node in (f"n{number}" for number in range(1, draw.randint(3, 4) + 1)):
        models = {f"b{n}": draw.choice(["big", "small"]) for n in range(draw.randint(1, 2))}
        devices = [device for name, model in models.items() for device in board(name, model)]
        add_node(lab, node, *devices)
        names += (f"{node}/{device['name']}" for device in devices)
        for name, model in models.items():
            layouts = [[], [], [name], [f"{name}-r0"], [f"{name}-r0", f"{name}-r1"]]
            for device in draw.choice(layouts[2:] if node == "n1" else layouts):
                accepting = ["any", "whole" if device == name else "region"]
                template = draw.choice([*accepting, "big"] if model == "big" else accepting)
                pod = f"p{draw.randrange(100)}-{len(used)}"
                add_pod(lab, pod, template, f"{node}/{device}", has_controller=draw.random() < 0.9)
                used.append(f"{node}/{device}")
    return names, used


@pytest.mark.slow(keep=4)
@pytest.mark.parametrize("seed", range(24))
def test_both_find_the_same_pods_in_random_clusters(lab, seed):
    draw = random.Random(seed)
    names, used = add_random_cluster(lab, draw)
    fates = previewed(lab, "--node=n1")
    assert fates
    assert fates == simulated(lab, ["n1"])
    for _ in range(2):
        lost = sorted({draw.choice(used).partition("-")[0], *draw.sample(names, 2)})
        fates = previewed(lab, " ".join(lost))
        assert fates
        assert fates == simulated(lab, lost)


def test_a_preview_that_evicts_no_pod_simulates_nothing(lab, monkeypatch):
    simulated_drains = []
    monkeypatch.setattr(
        forecast, "lines", lambda _, devices: simulated_drains.append(devices) or ()
    )
    add_node(lab, "n1", builders.device("idle"), builders.device("used"))
    add_pod(lab, "user", "any", "n1/used")
    lab.run("drain idle --dry-run=client", "drain used --dry-run=client")
    assert simulated_drains == [{DeviceId(DRIVER, "n1", "used")}]


def test_equal_pods_need_no_further_runs():
    def cost(odd_pod):
        objects = [small_clusters.template(), *small_clusters.node("old", 12)]
        objects += (item for n in range(12) for item in small_clusters.node(f"n{n}", 1))
        for number in range(12):
            objects += small_clusters.running(f"p{number}", f"old/gpu-{number}", "Job")
            index = {"batch.kubernetes.io/job-completion-index": str(number)}
            objects[-1]["metadata"]["annotations"] = index
        objects[-1]["spec"] |= odd_pod
        devices = {DeviceId(small_clusters.GPU, "old", f"gpu-{number}") for number in range(12)}

        def preview():
            snapshot = ClusterSnapshot(whole=True)
            snapshot.add(objects)
            return list(forecast.lines(snapshot, devices))

        assert preview() == ["All 12 evicted pods would find other devices."]
        return work.steps(preview)

    assert 4 * cost({}) < cost({"overhead": {"cpu": "1"}})


def test_pods_that_share_a_claim_are_not_taken_for_equal_ones():
    objects = [*small_clusters.node("old", 2), *small_clusters.node("new", 1)]
    for name, device, users in (("a", "gpu-0", ["a1", "a2"]), ("b", "gpu-1", ["b"])):
        result = builders.result(small_clusters.GPU, "old", device, "gpu")
        status = builders.allocated(result, node="old", pods={user: user for user in users})
        claim = builders.claim(name, builders.request("gpu"), namespace="ml", status=status)
        spec = small_clusters.pod_spec(nodeName="old", resourceClaims=[builders.from_claim(name)])
        objects += [small_clusters.stored(claim)]
        objects += (small_clusters.pod(user, spec, "Job", phase="Running") for user in users)
    snapshot = ClusterSnapshot(whole=True)
    snapshot.add(objects)
    devices = {DeviceId(small_clusters.GPU, "old", name) for name in ("gpu-0", "gpu-1")}
    assert list(forecast.lines(snapshot, devices))[-2:] == ["  pod ml/a1", "  pod ml/a2"]
