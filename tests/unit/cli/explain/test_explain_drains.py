"""What ``dra explain`` and ``dra simulate`` say about devices that are drained."""

import json
import re

import pytest
import yaml

from dra_core.allocation.reasons import Code
from dra_core.control.maintenance import Maintenance
from dra_core.model.devices import DeviceId
from dra_core.model.taints import Effect
from dra_testing.objects import builders
from dra_testing.objects.builders import request
from dra_testing.objects.small_clusters import GPU, node, pod, running, template, workload
from dra_testing.programs.command_line import dra, write

DRAINED = "drained or under repair, until DeviceMaintenance fan is removed"
ALL_GPUS = request("gpu", allocationMode="All", adminAccess=True)
NAMESPACE = builders.resource(
    "Namespace", "ml", {}, "v1", labels={"resource.kubernetes.io/admin-access": "true"}
)


def drain(device, effect=Effect.NO_SCHEDULE):
    """Returns the rule with which the operator drains ``NODE/NAME``."""
    maintenance = Maintenance("fan", "uid", 1, "1", (), 1, None, False, {})
    rule = maintenance.rule(DeviceId(GPU, *device.split("/")), effect)
    return {"apiVersion": "resource.k8s.io/v1", **rule}


@pytest.fixture
def simulate(tmp_path):
    def run(*objects, flags=()):
        return dra("simulate", "-f", write(tmp_path / "c", NAMESPACE, *objects), *flags)

    return run


FULL = [*node("n1", 2), *running("a", "n1/gpu-0"), template()]


def test_explain_names_the_maintenance_and_does_not_advise_ending_it(explain):
    text = explain(*FULL, drain("n1/gpu-1"))
    assert f"1 of 2: {DRAINED}" in text
    assert not re.search("undrain|uncordon|toleration", text)


def test_simulate_names_the_maintenance(simulate):
    assert DRAINED in simulate(*FULL, drain("n1/gpu-1"), workload()).out


def test_a_drain_past_its_deadline_is_named_once(explain):
    text = explain(*FULL, drain("n1/gpu-1"), drain("n1/gpu-1", Effect.NO_EXECUTE))
    assert text.count(DRAINED) == 1


def test_another_rule_is_still_an_untolerated_taint(explain):
    rule = builders.taint_rule("hot", {"device": "gpu-1"}, builders.taint())
    text = explain(*FULL, rule)
    assert "untolerated taint example.com/broken:NoExecute of DeviceTaintRule hot" in text
    assert "dra doctor" in text


def test_doctor_is_not_suggested_if_a_drain_withholds_the_device(explain):
    assert "dra doctor" not in explain(*FULL, drain("n1/gpu-1"))


def test_doctor_is_suggested_if_the_pod_could_not_use_the_drained_device(explain):
    cordoned, *published = node("n2", 1)
    cordoned["spec"] = {"unschedulable": True}
    full = [*node("n1", 1), *running("a", "n1/gpu-0"), template()]
    assert "dra doctor" in explain(*full, cordoned, *published, drain("n2/gpu-0"))


def test_a_stopped_driver_is_still_named_beside_a_drain(explain):
    text = explain(*FULL, drain("n1/gpu-1"), node("n2")[0], *running("b", "n2/gpu-0"))
    assert "in use on n2, but no ResourceSlice" in text


def test_the_json_of_a_drained_device_is_that_of_a_taint(tmp_path):
    rule = drain("n1/gpu-1")
    path = write(tmp_path / "c", pod("p"), *FULL, rule)
    reason = {
        "code": Code.TAINT.value,
        "key": "dragoman.internal/maintenance",
        "value": "fan",
        "effect": "NoSchedule",
        "rule": rule["metadata"]["name"],
        "values": [],
    }
    printed = json.loads(dra("explain", "ml/p", "-f", path, "-o", "json").out)
    assert json.dumps(reason, sort_keys=True) in json.dumps(printed, sort_keys=True)


@pytest.mark.parametrize(
    "rules",
    [
        pytest.param([drain("n1/gpu-1")], id="one device"),
        pytest.param([drain("n1/gpu-1"), drain("n1/gpu-1", Effect.NO_EXECUTE)], id="overdue"),
        pytest.param([drain(f"n1/gpu-{number}") for number in range(4)], id="the whole node"),
    ],
)
def test_a_monitor_that_follows_the_advice_gets_all_devices_of_each_node(simulate, rules):
    cluster = [*node("n1", 4), *node("n2", 4)[:2], *rules, workload(kind="DaemonSet")]
    advice = simulate(*cluster, template(ALL_GPUS)).out
    assert "1 of 2 replicas would run" in advice
    assert "count" not in advice

    tolerations = list(map(yaml.safe_load, re.findall(r"\{operator.*?\}", advice)))
    tolerant = request("gpu", **ALL_GPUS["exactly"], tolerations=tolerations)
    done = simulate(*cluster, template(tolerant), flags=["-o", "json"])
    assert done.status == 0
    (daemon_set,) = json.loads(done.out)["workloads"]
    counts = {}
    for replica in daemon_set["pods"]:
        (claim,) = replica["claims"]
        counts[replica["node"]] = len(claim["allocation"]["devices"]["results"])
    assert counts == {"n1": 4, "n2": 4}


def test_a_monitor_with_two_requests_is_not_told_to_take_fewer_devices(simulate):
    nics = request("nic", "nic.example.com", allocationMode="All", adminAccess=True)
    cluster = [*node("n1", 20), *node("n1", 20, driver="nic.example.com")[1:]]
    text = simulate(*cluster, workload(kind="DaemonSet"), template(ALL_GPUS, nics)).out
    assert "0 of 1 replica would run" in text
    assert "count:" not in text


@pytest.mark.parametrize(
    ("kind", "admin_access"),
    [
        pytest.param("Deployment", True, id="no DaemonSet"),
        pytest.param("DaemonSet", False, id="no admin access"),
    ],
)
def test_other_pods_are_not_sent_to_a_drained_device(simulate, kind, admin_access):
    everything = request("gpu", allocationMode="All", adminAccess=admin_access)
    text = simulate(
        *node("n1", 4), drain("n1/gpu-1"), workload(kind=kind), template(everything)
    ).out
    assert "count: 3" in text
    assert "toleration" not in text
