"""The driver of each release prepares a claim, and today's driver continues with its files."""

import json

import pytest

from dra_testing.driver.node_folders import GPU, AllocatedDevice, Claims, DriverHarness
from dra_testing.driver.slice_watcher import driver_kubeconfig, make_node
from dra_testing.programs import earlier_release
from dra_testing.programs.program import PROGRAM
from testcluster.polling import wait_for

pytestmark = [pytest.mark.any_cluster, pytest.mark.slow]

HOST = "host.dragoman.internal"
SETS = "sets: {zero: {nodes: [/dev/zero], shares: 1}, full: {nodes: [/dev/full], shares: 1}}"
CASES = [
    *((release, GPU) for release in earlier_release.RELEASES),
    *((release, HOST) for release in earlier_release.since("143b76f")),
]


@pytest.fixture
def node(short_path, control_plane, driver_name):
    made = DriverHarness(short_path, control_plane.kubeconfig, driver_name)
    make_node(control_plane, made.node)
    made.credentials = driver_kubeconfig(control_plane, made.node)
    return made


@pytest.fixture
def claims(control_plane, node):
    made = Claims(control_plane, node.node)
    yield made
    made.delete_all()


@pytest.mark.parametrize(("release", "driver_name"), CASES)
def test_a_claim_keeps_its_device_through_an_upgrade(node, claims, tmp_path, start_driver, release):
    def start(program):
        driver = start_driver(*node.arguments(*flags), program=program)
        driver.wait_for("serving", timeout=60.0)
        return driver

    def published():
        slices = claims.server.api("GET", "/apis/resource.k8s.io/v1/resourceslices")["items"]
        specs = [item["spec"] for item in slices if item["spec"].get("nodeName") == node.node]
        return sorted(device["name"] for spec in specs for device in spec.get("devices", ()))

    def prepare(claim):
        return node.kubelet().prepare(claim)[claim.uid]

    root = tmp_path / "released"
    root.mkdir()
    earlier_release.unpack_or_skip(release, root)
    (tmp_path / "sets.yaml").write_text(SETS)
    flags = ["--profile=gpu"]
    if node.driver == HOST:
        flags = ["--profile=host", f"--option=sets={tmp_path / 'sets.yaml'}"]

    old = start(earlier_release.program(root, "dra_driver"))
    name = "zero" if node.driver == HOST else "gpu-0"
    wait_for("the device is published", lambda: name in published())
    running, rival = (claims.make([AllocatedDevice(name, node.driver)]) for _ in range(2))
    before = prepare(running)
    assert before.error == ""
    old.kill()

    new = start(PROGRAM)
    new.wait_for("slices synchronized", timeout=60.0)
    assert name in published()
    assert running.uid in prepare(rival).error
    assert prepare(running) == before
    document = json.loads(node.cdi_file(running.uid).read_text())
    in_file = {f"{document['kind']}={device['name']}" for device in document["devices"]}
    assert set(before.devices[0].cdi_device_ids) <= in_file
    assert not new.events("claim record damaged")
    assert node.kubelet().unprepare(running)[running.uid].error == ""
    assert prepare(rival).error == ""
