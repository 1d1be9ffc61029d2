"""``dra doctor`` names what is wrong in a cluster or on a node, and invents nothing."""

from __future__ import annotations

import contextlib
import os
import re
import signal
import socket
import tempfile
from collections.abc import Iterator
from importlib.resources import files
from pathlib import Path
from typing import Any

import pytest
import yaml

from dra_core.control import maintenance
from dra_core.repair import device_repair, repair_policy
from dra_sandbox.sandbox import NodeFolders, Sandbox
from dra_testing.api.fault_proxy import FaultProxy
from dra_testing.api.namespace import RESOURCES
from dra_testing.api.scheduling_harness import Harness
from dra_testing.objects import builders
from dra_testing.objects.builders import from_template, pod_spec, resource
from dra_testing.programs import command_line
from testcluster import kubeconfig as kubeconfigs
from testcluster.api import Api
from testcluster.cluster import Cluster
from testcluster.errors import ApiError
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

NODE = "node-1"
BUS = "resource.kubernetes.io/pciBusID"


def doctor(*arguments: str) -> tuple[dict[str, Any], int]:
    """The report as JSON, and the exit status."""
    done = command_line.dra("doctor", "-o", "json", "--min-age=0", *arguments)
    assert done.out, done.err
    return done.json(), done.status


def on_cluster(kubeconfig: Path, about: str = "") -> tuple[dict[str, Any], int]:
    done = command_line.doctor(kubeconfig, about)
    return done.json(), done.status


def codes(report: dict[str, Any]) -> set[tuple[str, str]]:
    return {(found["code"], found["object"]) for found in report["findings"]}


class Ailing:
    """Objects of a harness that are wrong on purpose."""

    def __init__(self, harness: Harness) -> None:
        self.harness = harness
        self.expected: set[tuple[str, str]] = set()

    def expect(self, code: str, subject: str) -> None:
        self.expected.add((code, subject))

    def pool(self, pool: str, node: str, *devices: Any, count: int = 1, **more: Any) -> str:
        """Create a ResourceSlice of the pool; returns the name that the pool has in findings."""
        shape = {"name": pool, "generation": 1, "resourceSliceCount": count}
        driver = more.pop("driver", self.harness.driver)
        spec = {"driver": driver, "pool": shape, "nodeName": node, "devices": list(devices)}
        metadata = {"generateName": f"{pool}-"}
        self.harness.api(
            "POST", f"{RESOURCES}/resourceslices", {"metadata": metadata, "spec": spec}
        )
        return f"pool {pool} of driver {driver}"

    def device_class(self, name: str, expression: str, **spec: Any) -> str:
        selectors = [{"cel": {"expression": expression}}]
        body = {"metadata": {"name": name}, "spec": {"selectors": selectors, **spec}}
        self.harness.api("POST", f"{RESOURCES}/deviceclasses", body)
        return f"DeviceClass {name}"

    def claim(self, name: str, pool: str, device: str, **metadata: Any) -> str:
        """Create a claim with an allocated device, which no pod uses."""
        path = f"{RESOURCES}/namespaces/{self.harness.name}/resourceclaims"
        self.harness.api("POST", path, builders.claim(name, self.harness.request(), **metadata))
        status = builders.allocated(builders.result(self.harness.driver, pool, device, "gpu"))
        self.harness.api("PATCH", f"{path}/{name}/status", {"status": status})
        return f"ResourceClaim {self.harness.name}/{name}"


def make_ill(ailing: Ailing) -> None:
    harness, expect = ailing.harness, ailing.expect
    name, node, down = harness.name, harness.node(), harness.node("down")
    condition = {"type": "Ready", "status": "False"}
    harness.api("PATCH", f"/api/v1/nodes/{down}/status", {"status": {"conditions": [condition]}})
    ailing.pool(f"{name}-down", down, {"name": "gpu-0"})
    expect("node-not-ready", f"Node {down}")
    ailing.pool(f"{name}-gone", f"{name}-gone", {"name": "gpu-0"})
    expect("node-missing", f"Node {name}-gone")

    expect("pool-incomplete", ailing.pool(f"{name}-half", node, {"name": "gpu-0"}, count=2))
    for _ in range(2):
        expect("pool-invalid", ailing.pool(f"{name}-twice", node, {"name": "gpu-0"}, count=2))
    for one in (node, down):
        subject = ailing.pool(f"{name}-both", one, {"name": f"{one}-gpu"})
        expect("pool-of-several-nodes", subject)

    bus = {"attributes": {BUS: {"string": "0000:01:00.0"}}}
    taint = {"taints": [{"key": "failed", "effect": "NoSchedule"}]}
    pool = ailing.pool(name, node, {"name": "gpu-0", **bus}, {"name": "gpu-1", **taint})
    ailing.pool(name, node, {"name": "pci-0", **bus}, driver=f"other.{name}.example.com")
    expect("published-twice", f"Node {node}")
    resource = f"{name}.example.com/gpu"
    ailing.device_class(
        f"{name}-gpu", f"device.driver == '{harness.driver}'", extendedResourceName=resource
    )
    harness.api(
        "PATCH", f"/api/v1/nodes/{node}/status", {"status": {"allocatable": {resource: "2"}}}
    )
    expect("device-plugin", f"Node {node}")

    expect(
        "class-empty", ailing.device_class(f"{name}-empty", "device.driver == 'none.example.com'")
    )
    fails = "device.attributes['none.example.com'].model == 'x'"
    expect("class-fails", ailing.device_class(f"{name}-fails", fails))
    selector = {"driver": harness.driver, "device": "none"}
    rule = builders.taint_rule(name, selector, builders.taint("bad", "NoSchedule"))
    harness.api("POST", f"{RESOURCES}/devicetaintrules", rule)
    expect("rule-without-devices", f"DeviceTaintRule {name}")

    expect("claim-unused", ailing.claim("tainted", name, "gpu-1"))
    expect("tainted-in-use", pool)
    expect("claim-unused", ailing.claim("lost", f"{name}-lost", "gpu-0"))
    expect("device-gone", f"pool {name}-lost of driver {harness.driver}")
    deleted = ailing.claim("deleted", name, "gpu-0", finalizers=["example.com/wait"])
    harness.api("DELETE", f"{RESOURCES}/namespaces/{name}/resourceclaims/deleted")
    expect("claim-deleted", deleted)

    harness.pod("stuck", from_template("any"), nodeName=node)
    event = {
        "metadata": {"name": "stuck", "namespace": name},
        "involvedObject": {"kind": "Pod", "namespace": name, "name": "stuck"},
        "reason": "FailedPrepareDynamicResources",
        "message": "the driver is not registered",
    }
    harness.api("POST", f"/api/v1/namespaces/{name}/events", event)
    expect("prepare-failed", f"Pod {name}/stuck")


@pytest.mark.control_plane
@pytest.mark.any_cluster
def test_each_of_fifteen_ailments_is_named_with_its_fix(control_plane: Cluster) -> None:
    ailing = Ailing(Harness(control_plane.api))
    make_ill(ailing)
    report, status = on_cluster(control_plane.kubeconfig, ailing.harness.name)
    # Other tests leave objects on the server, and a node without a kubelet becomes unreachable.
    found = {item for item in codes(report) if re.search(rf"\b{ailing.harness.name}\b", item[1])}
    unreachable = {("node-not-ready", f"Node {ailing.harness.name}-node")}
    assert found - unreachable == ailing.expected
    assert all(found["fix"] for found in report["findings"])
    assert (report["notChecked"], status) == ([], 1)


@pytest.mark.slow
@pytest.mark.control_plane
@pytest.mark.any_cluster
def test_a_silent_driver_and_a_maintenance_without_an_operator(control_plane: Cluster) -> None:
    harness = Harness(control_plane.api)
    paths = ("/var/lib/kubelet/plugins_registry", f"/var/lib/kubelet/plugins/{harness.driver}")
    volumes = [{"name": f"v{n}", "hostPath": {"path": path}} for n, path in enumerate(paths)]
    spec = pod_spec() | {"nodeName": harness.node(), "volumes": volumes}
    harness.create(resource("Pod", "plugin", spec, "v1", status={"phase": "Running"}))
    control_plane.apply(MANIFESTS / "components/operator/devicemaintenance.yaml")
    wait_for("the CRD is served", lambda: harness.found(maintenance.PATH), forgiving=(ApiError,))
    spec = {"devices": [{"driver": harness.driver}], "dryRun": True}
    harness.create(
        resource("DeviceMaintenance", harness.name, spec, maintenance.KIND["apiVersion"])
    )
    try:
        report, status = on_cluster(control_plane.kubeconfig, harness.name)
    finally:
        harness.api("DELETE", f"{maintenance.PATH}/{harness.name}")
    assert status == 1
    assert ("driver-silent", f"Pod {harness.name}/plugin") in codes(report)
    assert ("operator-missing", f"DeviceMaintenance {harness.name}") in codes(report)


@pytest.mark.slow
def test_a_restored_rule_without_its_maintenance(embedded_api, tmp_path):
    api = Api(embedded_api.url)
    definition = yaml.safe_load(files("dra_sandbox").joinpath("devicemaintenance.yaml").read_text())
    api.ok("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
    drain = {**maintenance.KIND, "metadata": {"name": "restored"}}
    api.ok("POST", maintenance.PATH, drain | {"spec": {"devices": [{"driver": "a.io"}]}})
    owner = {**maintenance.KIND, "name": "not-collected", "uid": "1"}
    for name, owners in (("restored", []), ("lost", []), ("not-collected", [owner])):
        taint = {"key": maintenance.TAINT_KEY, "value": name, "effect": "NoSchedule"}
        rule = builders.taint_rule(
            f"dragoman-maintenance-{name}", {"driver": "a.io"}, taint, ownerReferences=owners
        )
        api.ok("POST", "/apis/resource.k8s.io/v1/devicetaintrules", rule)

    report, _ = on_cluster(kubeconfigs.write(tmp_path / "config", embedded_api.url))

    assert codes(report) == {
        ("rule-orphaned", "DeviceTaintRule dragoman-maintenance-lost"),
        ("rule-orphaned", "DeviceTaintRule dragoman-maintenance-not-collected"),
        ("operator-missing", "DeviceMaintenance restored"),
    }
    assert str(report).count("no admission policy") == 1
    with contextlib.closing(FaultProxy(tmp_path / "config", tmp_path)) as proxy:
        proxy.add(lambda call: call.path.endswith("/devicemaintenances"), status=403)
        assert codes(on_cluster(proxy.kubeconfig)[0]) == set()


@pytest.mark.slow
def test_a_snapshot_tells_of_repairs_and_drivers_without_their_secrets(embedded_api, tmp_path):
    api = Api(embedded_api.url)
    config = kubeconfigs.write(tmp_path / "config", embedded_api.url)
    long_ago = "2020-01-01T00:00:00Z"
    card = {"driver": "a.io", "pool": "n1", "device": "gpu-0"}

    def create(path, name, spec, status):
        stored = api.ok("POST", path, {"metadata": {"name": name}, "spec": spec})
        api.ok("PUT", f"{path}/{name}/status", stored | {"status": status})

    def progress(name, phase):
        return card | {"maintenance": name, "phase": phase, "since": long_ago, "fault": "Xid 48"}

    for kind in ("devicerepairpolicy", "devicerepair"):
        definition = yaml.safe_load(files("dra_sandbox").joinpath(f"{kind}.yaml").read_text())
        api.ok("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
    spec = {"when": {"taints": [{"key": "a.io/b"}]}, "repair": {"template": "s3cret"}}
    create(
        repair_policy.PATH, "p", spec, {"phase": "Braking", "repairs": [progress("own", "Failed")]}
    )
    for name, policy, phase in (
        ("own", "p", "Failed"),
        ("left", "gone", "Failed"),
        ("begun", "gone", "Draining"),
    ):
        create(
            device_repair.PATH,
            name,
            {"policy": policy, "card": card},
            {"progress": progress(name, phase)},
        )
    lease = {
        "metadata": {"name": maintenance.OPERATOR_LEASE},
        "spec": {"renewTime": "2020-01-01T00:00:00.000000Z"},
    }
    api.ok("POST", "/apis/coordination.k8s.io/v1/namespaces/default/leases", lease)
    volumes = [{"name": "v", "hostPath": {"path": "/s3cret/plugins_registry"}}]
    state = {"terminated": {"exitCode": 1, "message": "s3cret"}}
    status = {"phase": "Running", "containerStatuses": [{"name": "main", "state": state}]}
    create(
        "/api/v1/namespaces/default/pods",
        "d",
        pod_spec() | {"nodeName": "n1", "volumes": volumes},
        status,
    )
    for driver, gate in (("a.io", "DRADerivedAttributes"), ("on-by-now.io", "DRADeviceTaints")):
        event = {
            "metadata": {"name": driver},
            "involvedObject": {"kind": "Node", "name": "n1"},
            "reason": "FeatureUnavailable",
            "reportingComponent": driver,
            "message": f"feature gate {gate} is off in this cluster: the API server dropped x",
        }
        api.ok("POST", "/api/v1/namespaces/default/events", event)

    report, _ = on_cluster(config)

    assert codes(report) == {
        ("policy-braking", "DeviceRepairPolicy p"),
        ("operator-missing", "DeviceRepairPolicy p"),
        ("repair-failed", "DeviceRepair own"),
        ("repair-failed", "DeviceRepair left"),
        ("policy-missing", "DeviceRepair begun"),
        ("driver-down", "Pod default/d"),
        ("fields-dropped", "driver a.io"),
    }
    assert "s3cret" not in command_line.dra("snapshot", "--kubeconfig", config).out


@pytest.fixture(scope="module")
def healthy() -> Iterator[Sandbox]:
    """A sandbox with a driver, and a pod that uses a device."""
    with tempfile.TemporaryDirectory(prefix="dr") as folder, pytest.MonkeyPatch.context() as patch:
        patch.setattr(tempfile, "tempdir", folder)
        with Sandbox.start("healthy", nodes=(NODE,)) as sandbox:
            driver = sandbox.run_driver(NODE, "gpu")
            run_pod(Api(sandbox.url))
            yield sandbox
        driver.wait()


def run_pod(api: Api) -> None:
    demo = files("dra_sandbox.demo").joinpath("gpu.yaml").read_text()
    device_class, template, _ = yaml.safe_load_all(demo)
    api.ok("POST", f"{RESOURCES}/deviceclasses", device_class)
    api.ok("POST", f"{RESOURCES}/namespaces/default/resourceclaimtemplates", template)
    spec = pod_spec(from_template("one-gpu"))
    pods = "/api/v1/namespaces/default/pods"
    api.ok("POST", pods, {"metadata": {"name": "train"}, "spec": spec})

    wait_for("it runs", lambda: api.ok("GET", f"{pods}/train")["status"]["phase"] == "Running")


@pytest.mark.slow
def test_nothing_is_found_in_a_healthy_cluster(healthy: Sandbox) -> None:
    report, status = on_cluster(healthy.kubeconfig)
    assert (report["findings"], report["notChecked"], status) == ([], [], 0)
    assert report["server"]["kubernetes"] == "1.37"
    assert report["server"]["droppedFields"]["DRADerivedAttributes"] == ["derivedAttributes"]
    assert command_line.dra("doctor", "--kubeconfig", healthy.kubeconfig).rows[1:] == [
        "no problems"
    ]


@pytest.mark.slow
def test_damaged_files_of_a_node_are_named(healthy: Sandbox) -> None:
    folders = healthy.node(NODE)
    options = ["--node", f"--kubelet-root={folders.kubelet_root}", f"--cdi-dir={folders.cdi}"]
    assert doctor(*options) == ({"findings": [], "notChecked": []}, 0)
    healthy.signal_program(f"gpu-driver-{NODE}", signal.SIGKILL)
    wait_for("the driver has ended", lambda: doctor(*options)[0]["findings"])
    sockets = folders.kubelet_root.glob("plugins*/**/*.sock")
    expected = damage(folders) | {("socket-stale", str(path)) for path in sockets}
    other = folders.plugins / "other.example.com"
    other.mkdir()
    with socket.socket(socket.AF_UNIX) as served:
        served.bind(os.fspath(other / "dra.sock"))
        served.listen()
        report, status = doctor(*options)
    assert (codes(report), status) == (expected, 1)


@pytest.mark.parametrize(
    ("plugin", "settings", "status"),
    [
        ("grpc.v1.cri", "enable_cdi = false\ncdi_spec_dirs = ['{}/cdi']", 1),
        ("cri.v1.runtime", "cdi_spec_dirs = ['/etc/cdi']", 1),
        ("cri.v1.runtime", "cdi_spec_dirs = ['{}/link/']", 0),
    ],
)
def test_containerd_must_read_the_cdi_folder(
    tmp_path: Path, plugin: str, settings: str, status: int
) -> None:
    folders, config = NodeFolders.create(tmp_path), tmp_path / "config.toml"
    (folders.cdi / "any").touch()
    (tmp_path / "link").symlink_to(folders.cdi)
    config.write_text(f"[plugins.'io.containerd.{plugin}']\n{settings.format(tmp_path)}")
    options = ["--node", f"--kubelet-root={folders.kubelet_root}", f"--cdi-dir={folders.cdi}"]
    report, found = doctor(*options, f"--containerd-config={config}")
    assert ([*codes(report)], found) == ([("cdi-ignored", str(config))] * status, status)


def damage(folders: NodeFolders) -> set[tuple[str, str]]:
    """Damage files of the claim, and add those of others; returns the expected findings."""
    (spec,) = folders.cdi.glob("*.json")
    (folders.cdi / "copy.json").write_bytes(spec.read_bytes())
    invalid = folders.cdi / "vendor.yaml"
    invalid.write_text("cdiVersion: 0.6.0\nkind: vendor.com/gpu\ndevices: []\n")
    (record,) = folders.plugins.glob("*/claims/*.json")
    damaged = record.with_name("damaged.json")
    damaged.write_bytes(record.read_bytes()[:-9])
    (folders.kubelet_root / "dra_manager_state").write_text("{}")
    kubelet = folders.kubelet_root / "pod-resources" / "kubelet.sock"
    kubelet.parent.mkdir()
    with socket.socket(socket.AF_UNIX) as stopped:
        stopped.bind(os.fspath(kubelet))
    return {
        ("cdi-conflict", str(folders.cdi)),
        ("cdi-invalid", str(invalid)),
        ("record-damaged", str(damaged)),
        ("claim-forgotten", str(record)),
        ("kubelet-stopped", str(kubelet)),
        ("not-registered", str(folders.plugins / "other.example.com" / "dra.sock")),
    }
