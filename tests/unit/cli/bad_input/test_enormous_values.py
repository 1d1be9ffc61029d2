"""No amount and no selector that the API server stores for one user stops a command."""

import pytest

from dra_core.cel import compile_selector
from dra_core.cel.errors import TypesTooLarge
from dra_testing.objects import builders
from dra_testing.objects.builders import resource, resource_slice
from dra_testing.programs.command_line import dra, write

AMOUNTS = {
    "above the largest float": "1e399",
    "too long to calculate with": "1e999999999",
    "many digits": "9" * 450,
    "tiny": "1e-399",
}
OUR_LIMIT = "exceeds dragoman's limit of 200000 steps, although Kubernetes may accept it"


def nested_bindings(body):
    """Doubles a type 40 times without a loop."""
    for level in range(40, 0, -1):
        body = f"cel.bind(v{level}, {{v{level - 1}: v{level - 1}}}, {body})"
    return f"cel.bind(v0, 1, {body})"


DOUBLED = "[1]" + ".map(a,{a:a})" * 24 + ".size()>0"
EXPLODING = {
    "maps": DOUBLED,
    "maps of an empty list": "[]" + ".map(a,{a:a})" * 40 + ".size()>0",
    "bindings": nested_bindings("true"),
    "bindings that are compared": nested_bindings("v40 == v40"),
    "bindings in an error message": nested_bindings("v40 && true"),
}


def cluster():
    """Two nodes, each with a GPU of its own and one that is shared."""
    objects = [resource("DeviceClass", "any", {}, uid="any")]
    memory = {"memory": {"value": "80Gi"}}
    for name in ("node-1", "node-2"):
        allocatable = {"cpu": "4", "memory": "8Gi", "pods": "110"}
        objects.append(
            resource("Node", name, {}, "v1", uid=name, status={"allocatable": allocatable})
        )
        shared = {"name": "shared", "capacity": memory, "allowMultipleAllocations": True}
        objects.append(resource_slice(name, {"name": "gpu-0", "capacity": memory}, shared))
    return objects


def pending(name, resources=None, **request):
    """A pending pod and its claim, in the namespace of that name."""
    metadata = {"namespace": name, "uid": name, "creationTimestamp": "2026-01-01T00:00:00Z"}
    claim = builders.claim(name, builders.request("r", "any", **request), **metadata)
    container = {"name": "a", "image": "a", "resources": {"claims": [{"name": "gpu"}]}}
    container["resources"] |= resources or {}
    spec = {"containers": [container], "resourceClaims": [builders.from_claim(name)]}
    unschedulable = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
    status = {"phase": "Pending", "conditions": [unschedulable]}
    return claim, resource("Pod", name, spec, "v1", status=status, **metadata)


def bound(node, amount):
    """A pod that its owner has put on a node, without the scheduler."""
    resources = {"requests": {"cpu": amount, "memory": amount}}
    spec = {"nodeName": node, "containers": [{"name": "a", "image": "a", "resources": resources}]}
    return resource("Pod", f"on-{node}", spec, "v1", namespace="odd", uid=f"on-{node}")


PLACES = {
    "capacity of a claim": lambda amount: pending("odd", capacity={"requests": {"memory": amount}}),
    "request of a pending pod": lambda amount: pending("odd", {"requests": {"memory": amount}}),
    "request of a bound pod": lambda amount: [bound("node-1", amount)],
}


@pytest.fixture(params=PLACES)
def with_amount(request, tmp_path):
    def write_cluster(amount):
        odd = PLACES[request.param](amount)
        return write(tmp_path / "cluster.yaml", *cluster(), *odd, *pending("other", count=3))

    return write_cluster


@pytest.mark.parametrize("amount", AMOUNTS.values(), ids=AMOUNTS)
def test_the_other_pods_are_explained_beside_an_enormous_amount(with_amount, amount):
    file = with_amount(amount)

    assert "other" in dra("explain", "-A", "-f", file).out
    assert dra("doctor", "-f", file).status == 0
    assert "gpu-0" in dra("devices", "-f", file).out


@pytest.mark.parametrize("amount", AMOUNTS.values(), ids=AMOUNTS)
@pytest.mark.parametrize("needs", [{}, {"requests": {"cpu": "1"}}], ids=["no cpu", "one cpu"])
def test_a_workload_is_simulated_beside_an_enormous_amount(with_amount, amount, needs, tmp_path):
    container = {"name": "a", "image": "a", "resources": needs}
    template = {"metadata": {"labels": {"app": "a"}}, "spec": {"containers": [container]}}
    spec = {"replicas": 2, "selector": {"matchLabels": {"app": "a"}}, "template": template}
    deployment = write(tmp_path / "new.yaml", resource("Deployment", "new", spec, "apps/v1"))

    done = dra("simulate", "-f", deployment, "-f", with_amount(amount))

    assert "2 of 2" in done.out, done


@pytest.mark.parametrize("expression", EXPLODING.values(), ids=EXPLODING)
def test_a_selector_whose_types_explode_is_given_up(expression):
    with pytest.raises(TypesTooLarge, match=OUR_LIMIT):
        compile_selector(expression)


def test_the_longest_ordinary_selector_is_within_the_limit():
    condition = 'device.attributes["a.io"].model in ["a", "b"]'
    assert compile_selector(" || ".join([condition] * 208)).max_cost


def test_the_commands_blame_our_limit_and_explain_the_other_pods(tmp_path):
    claim, pod = pending("odd", selectors=[{"cel": {"expression": DOUBLED}}])
    file = write(tmp_path / "cluster.yaml", *cluster(), claim, pod, *pending("other", count=3))

    explained = " ".join(dra("explain", "pod/odd", "-n", "odd", "-f", file).rows)
    linted = " ".join(dra("lint", write(tmp_path / "claim.yaml", claim)).rows)

    assert OUR_LIMIT in explained
    assert "selector fails" not in explained
    assert OUR_LIMIT in linted
    assert "does not compile" not in linted
    assert "other" in dra("explain", "-A", "-f", file).out
