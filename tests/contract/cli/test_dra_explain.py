"""``dra explain`` tells why a pod is pending, and what it suggests lets the pod be scheduled."""

from __future__ import annotations

import copy
import itertools
import json
import subprocess
import sys
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.pending.progress import explain_pod
from dra_testing.api.namespace import RESOURCES
from dra_testing.api.scheduling_harness import Harness
from dra_testing.objects import builders
from dra_testing.objects.builders import from_template
from dra_testing.objects.mistakes import Mistake, mistakes, suggested
from dra_testing.programs import command_line
from dra_testing.programs.command_line import Result
from testcluster.cluster import Cluster
from testcluster.polling import wait_for

pytestmark = [pytest.mark.control_plane, pytest.mark.any_cluster]

#: The node of a test has no kubelet and becomes unreachable after a while.
ANYWHERE: dict[str, Any] = {"tolerations": [{"operator": "Exists"}]}
_WITHOUT_KUBELET = ("not-ready", "unreachable")


class Explained:
    """A harness with a node, and the explanations for its pods."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.harness = Harness(cluster.api)
        self.driver = self.harness.driver
        self.node = self.harness.node()

    def run(self, *arguments: str) -> Result:
        where = ["-n", self.harness.name, "--kubeconfig", str(self.cluster.kubeconfig)]
        return command_line.dra("explain", *arguments, *where)

    def pod(self, name: str, *texts: str) -> list[str]:
        """Wait until the explanation contains these texts; returns its lines."""

        def probe() -> list[str]:
            done = self.run("pod", name)
            assert done.status == 0, done.err
            assert all(text in done.out for text in texts), done.out
            return done.out.splitlines()

        return wait_for(f"explained with {texts}", probe, interval=0.5)

    def selecting(self, expression: str) -> dict[str, Any]:
        """A request with a selector; ``D`` in the expression stands for the driver."""
        cel = {"expression": expression.replace("D", self.driver)}
        return self.harness.request(selectors=[{"cel": cel}])


@pytest.fixture
def explained(control_plane: Cluster) -> Explained:
    return Explained(control_plane)


def test_too_large_a_request_fits_with_the_capacity_that_is_suggested(explained: Explained) -> None:
    harness = explained.harness
    gpus = ({"name": f"gpu-{i}", "capacity": {"memory": {"value": "40Gi"}}} for i in range(3))
    harness.slice(explained.node, *gpus)
    harness.claim("mine", harness.request())
    harness.pod("user", {"name": "gpu", "resourceClaimName": "mine"}, **ANYWHERE)
    harness.wait_scheduled("user")

    harness.template("large", harness.request(capacity={"requests": {"memory": "80Gi"}}))
    harness.pod("train", from_template("large"), **ANYWHERE)
    lines = explained.pod("train", "requested 80Gi")
    (claim,) = harness.claims_of("train")
    name = harness.claims_of("train")[claim]["metadata"]["name"]
    # The nodes of other tests have no such device.
    assert [line for line in lines if "room for the pod" not in line] == [
        f"pod {harness.name}/train is pending: each device for request gpu is too small",
        f"  request gpu of claim {name} (class {explained.driver}): none of 3 devices fits",
        "    2 of 3: memory 40Gi, requested 80Gi",
        "      would fit with memory: 40Gi (tried)",
        f"    1 of 3: memory 40Gi, requested 80Gi; in use by pod {harness.name}/user",
        (
            "changes were only simulated; to apply one, recreate ResourceClaimTemplate large "
            "and the pod"
        ),
    ]
    harness.template("smaller", harness.request(capacity={"requests": {"memory": "40Gi"}}))
    harness.pod("train-2", from_template("smaller"), **ANYWHERE)
    harness.wait_scheduled("train-2")


def test_a_misspelt_attribute_is_corrected(explained: Explained) -> None:
    harness = explained.harness
    harness.slice(explained.node, {"name": "a", "attributes": {"model": {"string": "A100"}}})
    harness.template("typo", explained.selecting('device.attributes["D"].modle == "A100"'))
    harness.pod("train", from_template("typo"), **ANYWHERE)
    explained.pod(
        "train", "no such key: modle; did you mean model?", "with model instead of modle (tried)"
    )
    harness.template("right", explained.selecting('device.attributes["D"].model == "A100"'))
    harness.pod("train-2", from_template("right"), **ANYWHERE)
    harness.wait_scheduled("train-2")


def test_a_device_tainted_by_a_rule_names_the_rule_and_a_toleration(explained: Explained) -> None:
    harness = explained.harness
    harness.slice(explained.node, "gpu-0")
    taint = {"key": "example.com/bad", "effect": "NoSchedule"}
    rules = f"{RESOURCES}/devicetaintrules"
    harness.api(
        "POST", rules, builders.taint_rule(harness.name, {"driver": explained.driver}, taint)
    )
    harness.template("one", harness.request())
    harness.pod("train", from_template("one"), **ANYWHERE)
    explained.pod(
        "train",
        f"untolerated taint example.com/bad:NoSchedule of DeviceTaintRule {harness.name}",
        "toleration {key: example.com/bad, operator: Exists, effect: NoSchedule} in the request",
    )
    harness.api("DELETE", f"{rules}/{harness.name}")
    harness.wait_scheduled("train")


def test_a_pod_with_a_missing_template_names_the_similar_one(explained: Explained) -> None:
    explained.harness.template("one-gpu", explained.harness.request())
    explained.harness.pod("train", from_template("one-gpus"), **ANYWHERE)
    explained.pod("train", "ResourceClaimTemplate one-gpus does not exist", "mean one-gpu?")


def test_devices_on_nodes_that_the_pod_excludes_are_no_choice(explained: Explained) -> None:
    harness = explained.harness
    harness.slice(explained.node, "gpu-0")
    other = harness.node("other")
    harness.template("one", harness.request())
    selector = {"nodeSelector": {"kubernetes.io/hostname": other}}
    harness.pod("train", from_template("one"), **ANYWHERE, **selector)
    explained.pod(
        "train",
        "1 of 1: the pod cannot run there: not selected by the pod's nodeSelector; on "
        + explained.node,
    )


def test_a_pod_with_a_node_name_gets_devices_with_a_node_selector(explained: Explained) -> None:
    harness = explained.harness
    harness.slice(explained.node, "gpu-0")
    harness.template("one", harness.request())
    harness.pod("train", from_template("one"), **ANYWHERE, nodeName=explained.node)
    fix = f"replace nodeName with nodeSelector: {{kubernetes.io/hostname: {explained.node}}}"
    explained.pod("train", "only the scheduler allocates", fix)
    selector = {"kubernetes.io/hostname": explained.node}
    harness.pod("train-2", from_template("one"), **ANYWHERE, nodeSelector=selector)
    harness.wait_scheduled("train-2")


def test_a_pod_that_waits_for_its_device_to_be_attached(explained: Explained) -> None:
    harness = explained.harness
    binds = {"bindingConditions": ["Attached"], "bindingFailureConditions": ["Failed"]}
    harness.slice(explained.node, {"name": "gpu-0", **binds})
    harness.template("one", harness.request())
    harness.pod("train", from_template("one"), **ANYWHERE)
    explained.pod("train", "gpu-0 is allocated", "set the condition Attached")


def test_json_has_codes_and_a_missing_pod_is_an_error(explained: Explained) -> None:
    harness = explained.harness
    harness.slice(explained.node, "gpu-0")
    harness.claim("many", harness.request(count=2))
    done = explained.run("claim", "many", "-o", "json")
    found = json.loads(done.out)
    assert (found["code"], done.status) == ("claim-unused", 0)
    (request,) = found["details"]
    assert (request["code"], request["facts"]["devices"]) == ("too-few-devices", 1)
    assert [detail["code"] for detail in request["details"]] == ["change"]

    done = explained.run("pod/none")
    assert (done.out, done.status) == ("", 1)
    assert done.err == f"dra: Pod {harness.name}/none does not exist\n"
    assert explained.run("rollout/train").err == (
        "dra: Pod rollout/train does not exist; if 'rollout' is a kind and not a namespace, "
        "select its pods with -l LABELS: that kind is not supported, "
        "unless the object has a Kueue Workload\n"
    )


@pytest.mark.slow
def test_kubectl_completes_commands_and_names(explained: Explained) -> None:
    explained.harness.claim("train", explained.harness.request())
    program = Path(sys.executable).with_name("kubectl_complete-dra")
    options = [f"--kubeconfig={explained.cluster.kubeconfig}", "-n", explained.harness.name]

    def completed(*words: str) -> list[str]:
        """Like kubectl: a word, a tab and its help in each line, and a number at the end."""
        done = subprocess.run([program, *words], capture_output=True, text=True, check=True)
        return [line.partition("\t")[0] for line in done.stdout.splitlines()]

    assert completed("exp") == ["explain", ":4"]
    assert completed("explain", *options, "claim", "t") == ["train", ":4"]
    assert completed("explain", *options, "claim", "x") == [":4"]
    assert completed("devices", "-f", "a") == [":0"]


@pytest.mark.slow
def test_what_is_suggested_for_the_devices_of_vendors_lets_pods_be_scheduled(
    explained: Explained,
) -> None:
    """Each mistake has nodes and devices of its own, which the scheduler first tries for the pod
    with the mistake, then for the pod with the first change that ``dra explain`` suggests.
    """
    harness = explained.harness
    admin = {"resource.kubernetes.io/admin-access": "true"}
    harness.api("PATCH", f"/api/v1/namespaces/{harness.name}", {"metadata": {"labels": admin}})
    marked = {f"{harness.name}-{i}": found for i, found in enumerate(mistakes().values())}
    vendors = (item for mark, found in marked.items() for item in found.cluster(mark))
    once = {(item["kind"], item["metadata"]["name"]): item for item in vendors}
    wrong = {f"wrong-{mark}": (found.pod(), found.claim()) for mark, found in marked.items()}
    right = {f"right-{mark}": pair for mark, found in marked.items() for pair in corrected(found)}
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(harness.create, once.values()))
        for pods in (wrong, right):
            pairs = [placed(*pair, name) for name, pair in pods.items()]
            for items in zip(*pairs, strict=True):
                list(pool.map(harness.create, items))

    def scheduled() -> set[str]:
        return {pod["metadata"]["name"] for pod in harness.pods() if pod["spec"].get("nodeName")}

    def rows(pods: Iterable[str]) -> list[Any]:
        return [marked[name.partition("-")[2]].row for name in pods]

    def probe() -> bool:
        assert right.keys() <= scheduled(), rows(right.keys() - scheduled())
        return True

    wait_for("pods with the suggested change are scheduled", probe, timeout=60)
    assert not wrong.keys() & scheduled(), rows(wrong.keys() & scheduled())
    harness.api("DELETE", "/api/v1/nodes?labelSelector=mark")


def corrected(mistake: Mistake) -> Iterator[tuple[Any, Any]]:
    """The pod and its claim with the first change that is suggested, if any."""
    cluster = ClusterSnapshot(whole=False)
    cluster.add([*mistake.cluster(), mistake.claim()])
    for change in itertools.islice(suggested(explain_pod(mistake.pod(), cluster)), 1):
        yield mistake.corrected(change)


def placed(pod: Any, claim: Any, name: str) -> tuple[Any, Any]:
    """The claim and the pod with this name, for the nodes with the mark in the name."""
    pod, claim = copy.deepcopy((pod, claim))
    pod["metadata"]["name"] = claim["metadata"]["name"] = name
    for entry in pod["spec"].get("resourceClaims", []):
        entry["resourceClaimName"] = name
    pod["spec"].setdefault("nodeSelector", {})["mark"] = name.partition("-")[2]
    alive = [{"key": f"node.kubernetes.io/{k}", "operator": "Exists"} for k in _WITHOUT_KUBELET]
    pod["spec"].setdefault("tolerations", []).extend(alive)
    return claim, pod
