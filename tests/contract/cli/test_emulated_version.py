"""``dra`` follows ``--emulated-version``, which is set in the first step of a two-step upgrade."""

import contextlib
import json

import pytest

from dra_testing.api import embedded_api
from dra_testing.api.fault_proxy import FaultProxy
from dra_testing.objects import builders
from dra_testing.programs.command_line import doctor, dra
from testcluster import kubeconfig

GROUP = "/apis/resource.k8s.io/v1"
#: The gates that are off by default in 1.35, and on in 1.37.
OFF = ("DRAConsumableCapacity", "DRADeviceTaints", "DRADeviceTaintRules", "DRAExtendedResource")


@pytest.fixture
def api():
    with embedded_api.serve(36, **dict.fromkeys(OFF, False)) as served:
        yield served


@pytest.fixture
def proxy(api, tmp_path):
    made = FaultProxy(kubeconfig.write(tmp_path / "config", api.url), tmp_path)
    made.add(lambda call: call.path.startswith((f"{GROUP}a", f"{GROUP}b")), status=404)
    with contextlib.closing(made):
        yield made


def report_version(proxy, **fields):
    version = json.dumps({"major": "1", "minor": "37", **fields}).encode()
    proxy.add(lambda call: call.path == "/version", rewrite=lambda _: version)


def codes(report):
    return {finding["code"] for finding in report["findings"]}


def test_doctor_accepts_the_default_gates_of_the_emulated_version(proxy):
    report_version(proxy, emulationMinor="35")
    report = doctor(proxy.kubeconfig).json()
    assert "gate-off" not in codes(report)
    assert report["server"]["kubernetes"] == "1.35"


@pytest.mark.parametrize(
    "fields",
    [{}, {"emulationMinor": ""}, {"emulationMinor": "37"}],
    ids=["absent", "empty", "same"],
)
def test_without_emulation_doctor_reports_the_same_gates(proxy, fields):
    report_version(proxy, **fields)
    report = dra("doctor", "-o", "json", "--kubeconfig", proxy.kubeconfig).json()
    assert "gate-off" in codes(report)


@pytest.mark.parametrize(
    ("emulated", "advice"),
    [
        pytest.param("36", "Kubernetes 1.36 needs --runtime-config", id="an older version"),
        pytest.param("37", "they are on by default", id="the binary's version"),
    ],
)
def test_drain_names_the_flags_of_the_emulated_version(proxy, emulated, advice):
    report_version(proxy, emulationMinor=emulated)
    assert advice in dra("drain", "--node=n", "--kubeconfig", proxy.kubeconfig).err


@pytest.mark.parametrize(
    ("emulated", "drops"),
    [pytest.param("35", True, id="an older version"), pytest.param("37", False, id="the binary's")],
)
def test_an_unreadable_gate_has_the_default_of_the_emulated_version(api, proxy, emulated, drops):
    report_version(proxy, emulationMinor=emulated)
    proxy.add(lambda call: call.path == "/metrics", status=403)
    container = {"name": "a", "image": "x", "resources": {"limits": {"devic.es/fuse": "1"}}}
    api.ok(
        "POST", "/api/v1/namespaces/default/pods", builders.pod("p", {"containers": [container]})
    )
    text = dra("explain", "pod/p", "--kubeconfig", proxy.kubeconfig).out
    assert ("this cluster drops extendedResourceName" in text) is drops
