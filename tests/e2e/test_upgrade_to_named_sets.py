"""From 0.12.0, which offered four sets unasked, to this checkout and back, under running pods."""

import json
import os

import pytest
import yaml

from dra_testing.driver.slice_watcher import slices_of
from dra_testing.e2e import advice
from dra_testing.e2e.namespace import Namespace
from dra_testing.e2e.released_images import released_image
from dra_testing.objects.builders import request, template
from dra_testing.objects.pods import sleeping_pod
from dra_testing.programs.earlier_release import unpack_or_skip
from testcluster import helm, installation
from testcluster.driver_image import IMAGE, ensure_driver_image
from testcluster.errors import ClusterError
from testcluster.fixtures import running
from testcluster.installation import NAMESPACE
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

pytestmark = [pytest.mark.node, pytest.mark.timeout(1200)]

RELEASE = "0.12.0"
OLD_IMAGE = f"localhost/dragoman:{RELEASE}"
HOST = "host.dragoman.internal"
OWN_SETS = {"zero": {"nodes": ["/dev/zero"], "alias": "/dev/mine", "shares": 10}, "tun": None}


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    folder = tmp_path_factory.mktemp("released")
    unpack_or_skip(RELEASE, folder)
    return folder


@pytest.fixture
def cluster(pytestconfig, released):
    new = ensure_driver_image()
    old = released_image(released, RELEASE)
    with running(pytestconfig, node=True) as made:
        made.node.import_image(old)
        made.node.ctr("images", "tag", IMAGE, OLD_IMAGE)
        made.node.import_image(new)
        yield made


class Users:
    """Pods that each have a device of every set in ``paths``."""

    def __init__(self, cluster, paths):
        self._namespace = Namespace(cluster, "users")
        self._paths = paths
        self._containers = {}
        requests = (request(name, f"host-{name}") for name in paths)
        self._namespace.apply(template("devices", *requests))

    def check(self, image):
        """With the driver of ``image``, a new pod gets its devices, and the others keep theirs."""
        cluster = self._namespace.cluster
        installation.wait_ready(cluster)
        selector = "--selector=app.kubernetes.io/name=dragoman-driver"
        images = ("-n", NAMESPACE, "get", "pods", selector, "-o=jsonpath={..spec..image}")
        wait_for("the driver is alone", lambda: cluster.kubectl(*images) == image, 90.0)
        name = f"user-{len(self._containers)}"
        claims = {"c": {"resourceClaimTemplateName": "devices"}}
        self._namespace.apply(sleeping_pod(name, claims, {"a": ["c"]}))
        (pod,) = self._namespace.running(name, timeout=advice.TIMEOUT)
        self._containers[name] = pod["status"]["containerStatuses"][0]["containerID"]
        opening = " ".join(f"<{path}" for path in self._paths.values())
        for name, container in self._containers.items():
            (status,) = self._namespace.get("pod", name)["status"]["containerStatuses"]
            assert status["containerID"] == container
            assert self._namespace.sh(name, "a", f"true {opening} && echo open") == "open\n"


def published_sets(cluster):
    devices = (d for item in slices_of(cluster, HOST) for d in item["spec"].get("devices", ()))
    return {device["attributes"]["set"]["string"] for device in devices}


@pytest.mark.parametrize("own_sets", [{}, OWN_SETS], ids=["defaults", "own sets"])
def test_with_helm(cluster, released, own_sets):
    node = cluster.require_node()
    values = {
        "image": {"tag": RELEASE},
        "driver": {"kubeletRoot": str(node.kubelet_root), "cdiDir": str(node.cdi_dir)},
        "operator": {"replicas": 1},
        "sets": own_sets,
    }
    chart = str(released / "manifests/chart")
    helm.run(cluster, "install", "dragoman", chart, "--create-namespace", values=values)
    users = Users(cluster, {"fuse": "/dev/fuse"} | ({"zero": "/dev/mine"} if own_sets else {}))
    users.check(OLD_IMAGE)
    before = published_sets(cluster)

    upgrade, *_ = advice.scripts("operate/upgrade.md", "Upgrade the release")
    with pytest.raises(AssertionError, match="Choose what to install"):
        advice.shell(cluster, upgrade, NEW_TAG="dev")
    users.check(OLD_IMAGE)

    (step,) = advice.scripts("../CHANGELOG.md", "Name your device sets")
    advice.shell(cluster, step, NEW_TAG="dev")
    users.check(IMAGE)
    assert published_sets(cluster) == before

    helm.run(cluster, "rollback", "dragoman", "1")
    users.check(OLD_IMAGE)
    assert published_sets(cluster) == before


def apply_overlay(cluster, manifests, component, image):
    """Applies the overlay of this node with the component and the image of one release."""
    folder = installation.overlay(cluster, host=True)
    file = folder / "kustomization.yaml"
    content = json.loads(file.read_text())
    root = os.path.relpath(manifests, folder.resolve())
    content["resources"][0] = f"{root}/base"
    content["components"] = [f"{root}/components/{name}" for name in (component, "paths")]
    content["images"][0]["newTag"] = image.rpartition(":")[2]
    file.write_text(json.dumps(content))
    cluster.kubectl("apply", "-k", str(folder))


def apply_sets(cluster, sets):
    _, script = advice.scripts("start/install-gitops.md", "Without Helm")
    advice.shell(cluster, f"cat > sets.yaml <<EOF\n{yaml.safe_dump({'sets': sets})}EOF\n{script}")


@pytest.mark.parametrize("own_sets", [{}, OWN_SETS], ids=["defaults", "own sets"])
def test_with_kustomize(cluster, released, own_sets):
    apply_overlay(cluster, released / "manifests", "host", OLD_IMAGE)
    if own_sets:
        apply_sets(cluster, own_sets)
    users = Users(cluster, {"fuse": "/dev/fuse"} | ({"zero": "/dev/mine"} if own_sets else {}))
    users.check(OLD_IMAGE)
    before = published_sets(cluster)

    with pytest.raises(ClusterError, match="components/host"):
        apply_overlay(cluster, MANIFESTS, "host", IMAGE)

    built_in = {name: {"enabled": True} for name in ("fuse", "tun", "kvm", "render")}
    apply_sets(cluster, built_in | own_sets)
    apply_overlay(cluster, MANIFESTS, "host-devices", IMAGE)
    users.check(IMAGE)
    assert published_sets(cluster) == before

    apply_overlay(cluster, released / "manifests", "host", OLD_IMAGE)
    users.check(OLD_IMAGE)
    assert published_sets(cluster) == before


def test_a_node_without_the_stick_has_no_slice_and_is_healthy(cluster):
    node = cluster.require_node()
    values = {
        "driver": {
            "profile": "host",
            "kubeletRoot": str(node.kubelet_root),
            "cdiDir": str(node.cdi_dir),
        },
        "sets": {"stick": {"usb": [{"vendor": "10c4", "product": "ea60"}]}},
    }
    helm.run(cluster, "install", "dragoman", helm.CHART, "--create-namespace", values=values)
    installation.wait_ready(cluster)

    assert not slices_of(cluster, HOST)
    report = json.loads(advice.shell(cluster, "dra doctor --min-age=0 -o json"))
    assert [finding["code"] for finding in report["findings"]] == ["class-empty"]


def test_a_drained_device_stays_drained_through_an_uninstall(cluster):
    def drained():
        return advice.shell(cluster, "dra devices --state maintenance")

    helm.install(cluster, "--wait", operator={"replicas": 1})
    wait_for("the devices", lambda: "tun" in published_sets(cluster), advice.TIMEOUT)
    advice.shell(cluster, "dra drain node-1/tun --timeout=2m")

    helm.run(cluster, "uninstall", "dragoman", "--wait")
    helm.install(cluster, "--wait", operator={"replicas": 1})

    wait_for("the devices", lambda: "tun" in published_sets(cluster), advice.TIMEOUT)
    assert "tun" in drained()
    assert "fuse" not in drained()
    advice.shell(cluster, "dra undrain node-1/tun")
    wait_for("it is back", lambda: "tun" not in drained(), advice.TIMEOUT)
