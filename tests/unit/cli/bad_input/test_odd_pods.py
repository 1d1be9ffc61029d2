"""An amount counts at its value however it is written, and many resources take linear time."""

import pytest

from dra_core.quantity import Quantity, stored_quantity
from dra_testing.objects import builders
from dra_testing.objects.builders import resource, resource_slice
from dra_testing.programs import work
from dra_testing.programs.command_line import dra, write

ZEROS = "0" * 5000
#: The API server keeps the text of each, and the scheduler copies it into the allocation.
GIGABYTE = {
    "zeros before the number": f"{ZEROS}1G",
    "zeros after a sign": f"+{ZEROS}1G",
    "zeros before the exponent": f"1e{ZEROS}9",
    "exponent that overflows": f"1e{2**32 + 9}",
    "negative exponent that overflows": f"1e{9 - 2**32}",
}
ENORMOUS = {
    "zeros before the exponent": f"1e{ZEROS}5001",
    "negative exponent that overflows": f"1e{5001 - 2**32}",
}


def cluster():
    allocatable = {"cpu": "4", "memory": "8G", "pods": "110"}
    shared = {"name": "gpu-0", "capacity": {"memory": {"value": "80G"}}}
    shared["allowMultipleAllocations"] = True
    return [
        resource("DeviceClass", "any", {}, uid="any"),
        resource("Node", "node-1", {}, "v1", uid="node-1", status={"allocatable": allocatable}),
        resource_slice("node-1", shared),
    ]


def claim(name, memory, **more):
    request = builders.request("r", "any", capacity={"requests": {"memory": memory}})
    return builders.claim(name, request, namespace="default", uid=name, **more)


def allocated(memory):
    share = {
        "shareID": "00000000-0000-4000-8000-000000000001",
        "consumedCapacity": {"memory": memory},
    }
    result = builders.result(builders.GPU, "node-1", "gpu-0", **share)
    return claim("odd", memory, status=builders.allocated(result))


def pod(name, limits, **spec):
    spec["containers"] = [{"name": "a", "image": "a", "resources": {"limits": limits}}]
    return resource("Pod", name, spec, "v1", namespace="default", uid=name)


def explain(folder, subject, *objects):
    done = dra("explain", subject, "-f", write(folder / "cluster.yaml", *cluster(), *objects))
    return " ".join(done.rows)


@pytest.mark.parametrize("text", GIGABYTE.values(), ids=GIGABYTE)
def test_a_disguised_amount_has_its_value_and_keeps_its_text(text):
    assert stored_quantity(text) == Quantity("1G")
    assert str(stored_quantity(text)) == text


@pytest.mark.parametrize(
    "text", ["100000000000", "1.000000001Gi", "0.000000001e3", "1000000000e10"]
)
def test_zeros_inside_an_amount_count(text):
    assert stored_quantity(text) == Quantity(text)


@pytest.mark.parametrize("text", GIGABYTE.values(), ids=GIGABYTE)
def test_a_share_with_a_disguised_amount_leaves_the_rest_of_its_device(text, tmp_path):
    said = explain(tmp_path, "claim/other", allocated(text), claim("other", "80G"))

    assert "with memory: 79G" in said


@pytest.mark.parametrize("text", ENORMOUS.values(), ids=ENORMOUS)
def test_a_pod_is_explained_beside_a_disguised_enormous_amount(text, tmp_path):
    odd = pod("odd", {"memory": text}, nodeName="node-1")

    said = explain(tmp_path, "pod/other", odd, pod("other", {"memory": "1G"}))

    assert "node node-1 has 0 of 8G memory left" in said


@pytest.mark.parametrize("prefix", ["example.com/r", "hugepages-"])
def test_the_resources_of_a_pod_take_linear_time(prefix, tmp_path):
    def steps(count):
        limits = {f"{prefix}{number + 1}": "1" for number in range(count)}
        return work.steps(lambda: explain(tmp_path, "pod/odd", pod("odd", limits)))

    assert "no node can" in explain(tmp_path, "pod/odd", pod("odd", {f"{prefix}1": "1"}))
    assert steps(120) < 4 * steps(30)
