"""``dra explain`` names a broken node before it advises giving up devices."""

import pytest

from dra_testing.objects.builders import request
from dra_testing.objects.small_clusters import GPU, node, pod, pod_spec, running, template

DELETE = "delete a workload"
FULL = [*node("n1", 1), *running("a", "n1/gpu-0"), template()]
USER = running("b", "n2/gpu-0")
CRASH = [{"name": "main", "state": {"waiting": {"reason": "CrashLoopBackOff"}}}]
DRIVER = pod("driver", pod_spec(nodeName="n2", resourceClaims=[]), containerStatuses=CRASH)
DRIVER["draDrivers"] = [GPU]


def tainted(key):
    return {"taints": [{"key": key, "effect": "NoSchedule"}]}


@pytest.mark.parametrize(
    ("broken", "expected"),
    [
        (node("n2", tainted(f"{GPU}/removed")), "no longer offers n2/gpu-0"),
        (
            node("n2", {"attributes": {"dragoman.internal/removed": {"bool": True}}}),
            "no longer offers n2/gpu-0",
        ),
        (node("n2", tainted("dragoman.internal/unregistered")), "with the kubelet of n2"),
        (node("n2")[:1], "in use on n2, but no ResourceSlice"),
        ([*node("n2", 1), DRIVER], "does not run on n2: pod ml/driver: CrashLoopBackOff"),
        ([*node("n2"), DRIVER], "does not run on n2, and publishes no devices"),
    ],
)
def test_a_visible_fault_is_in_the_first_line(explain, broken, expected):
    text = explain(*FULL, *broken, *USER)
    assert expected in text.splitlines()[0]
    assert DELETE in text


def test_a_removed_device_comes_before_a_lower_count(explain):
    text = explain(
        *node("n2", tainted(f"{GPU}/removed"), 7), *USER, template(request("gpu", count=8))
    )
    assert text.index("no longer offers n2/gpu-0") < text.index("count: 7")


def test_a_removed_device_of_another_class_is_not_blamed(explain):
    other = node("n2", tainted("fpga.example.com/removed"), driver="fpga.example.com")
    text = explain(*FULL, *other)
    assert "no longer offers" not in text
    assert text.index("dra doctor") < text.index(DELETE)


@pytest.mark.parametrize("published", [node("n2", tainted(f"{GPU}/removed")), node("n2")[:1]])
def test_an_interface_that_has_moved_into_its_pod_is_not_lost(explain, published):
    user = running("b", "n2/gpu-0")
    (claim,) = (item for item in user if item["kind"] == "ResourceClaim")
    entry = {"driver": GPU, "pool": "n2", "device": "gpu-0"}
    claim["status"]["devices"] = [entry | {"networkData": {"interfaceName": "net1"}}]
    text = explain(*FULL, *published, *user)
    assert "note that" not in text
    assert DELETE in text


@pytest.mark.parametrize("second_node", [[*node("n2", 1), *USER], node("n2")[:1]])
def test_an_unknown_driver_that_never_started_is_not_blamed(explain, second_node):
    healthy = pod("gpu-driver", pod_spec(nodeName="n1", resourceClaims=[]), phase="Running")
    healthy["draDrivers"] = [GPU]
    text = explain(*FULL, *second_node, healthy, DRIVER | {"draDrivers": []})
    assert "does not run" not in text
    assert DELETE in text


def test_an_unknown_driver_is_blamed_if_no_other_pod_runs_the_requested_one(explain):
    assert "does not run on n2" in explain(*FULL, *node("n2")[:1], DRIVER | {"draDrivers": []})


@pytest.mark.parametrize("counts", [[8], [4, 4], [8, 1]])
def test_doctor_is_suggested_once_before_a_lower_count(explain, counts):
    requests = [request(f"r{number}", count=count) for number, count in enumerate(counts)]
    text = explain(*node("n1", 7), template(*requests))
    assert text.count("dra doctor") == 1
    assert text.index("dra doctor") < text.index("with count:")


def test_doctor_is_suggested_before_a_change_to_several_requests(explain):
    nics = node("n1", 1, driver="nic.example.com")
    both = template(request("gpu", count=2), request("nic", "nic.example.com", count=2))
    text = explain(*node("n1", 1), *nics, both)
    assert text.index("dra doctor") < text.index("with count:")


def test_doctor_is_not_suggested_for_a_typo(explain):
    text = explain(*node("n1", 1), template(request("gpu", "gpu.exmaple.com")))
    assert "(tried)" in text
    assert "dra doctor" not in text


@pytest.mark.parametrize(
    ("key", "is_advised"),
    [
        ("dragoman.internal/unregistered", False),
        ("gpu.example.com/replaced", False),
        ("gpu.example.com/number-reused", False),
        ("gpu.amd.com/memory-partition-conflict", False),
        ("example.com/reserved", True),
    ],
)
def test_no_toleration_is_advised_for_a_device_that_its_driver_holds_back(explain, key, is_advised):
    text = explain(*node("n1", tainted(key)), template())
    assert ("with the toleration" in text) is is_advised
