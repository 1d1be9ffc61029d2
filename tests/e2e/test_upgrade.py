"""From overlay and image of 143b76f to today's, and on to Helm, under pods with devices."""

import itertools
import json
import re

import pytest
import yaml

from dra_testing.e2e.namespace import Namespace
from dra_testing.e2e.released_images import released_image
from dra_testing.objects.builders import request, template
from dra_testing.objects.pods import CLAIM_NOT_READABLE_YET, sleeping_pod
from dra_testing.programs.earlier_release import unpack_or_skip
from testcluster import helm, installation
from testcluster.driver_image import IMAGE, ensure_driver_image
from testcluster.fixtures import running
from testcluster.installation import NAMESPACE
from testcluster.polling import wait_for
from testcluster.repository import REPOSITORY

pytestmark = [pytest.mark.node, pytest.mark.timeout(1800)]

RELEASE = "143b76f"
OLD_IMAGE = f"localhost/dragoman:{RELEASE}"
OLD_OVERLAY = REPOSITORY / "tests" / "data" / "releases" / RELEASE / "manifests" / "default.yaml"
SETS = "sets: {zero: {nodes: [/dev/zero], alias: /dev/mine, shares: 10}, kvm: null}"
NAMED_SETS = SETS.replace("kvm:", "fuse: {enabled: true}, kvm:")
#: For a pod that starts between the old and the new driver. The kubelet tries again.
#: gRPC cancels a call that arrives just as its server stops.
NO_DRIVER = "is not registered|code = Unavailable|code = Canceled desc = CANCELLED"


@pytest.fixture
def cluster(pytestconfig, tmp_path):
    unpack_or_skip(RELEASE, tmp_path)
    new = ensure_driver_image()
    old = released_image(tmp_path, RELEASE, "tests/cluster:testcluster.driver_image")
    with running(pytestconfig, node=True) as made:
        made.node.import_image(old)
        made.node.ctr("images", "tag", IMAGE, OLD_IMAGE)
        made.node.import_image(new)
        yield made


def test_pods_keep_their_devices(cluster):
    def apply_old():
        text = OLD_OVERLAY.read_text().replace(IMAGE, OLD_IMAGE)
        text = text.replace("/var/lib/kubelet", str(cluster.node.kubelet_root))
        text = text.replace("/var/run/cdi", str(cluster.node.cdi_dir))
        cluster.kubectl("apply", "-f", "-", input=text)
        # That overlay erases the sets, so its users apply them afterwards.
        apply_sets(SETS)

    def apply_sets(text):
        metadata = {"name": "dragoman-device-sets", "namespace": NAMESPACE}
        body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}
        cluster.kubectl("apply", "-f", "-", input=json.dumps({**body, "data": {"sets.yaml": text}}))

    def apply_new():
        apply_sets(NAMED_SETS)
        cluster.kubectl("apply", "-k", str(installation.overlay(cluster, host=True)))

    def take_over():
        helm.install(cluster, "--take-ownership", "--server-side=false", **yaml.safe_load(SETS))

    namespace, numbers = Namespace(cluster, "users"), itertools.count()
    containers = {}

    def start_pod():
        name = f"user-{next(numbers)}"
        namespace.apply(
            sleeping_pod(name, {"c": {"resourceClaimTemplateName": "both"}}, {"a": ["c"]})
        )
        (found,) = namespace.running(name, timeout=150.0)
        containers[name] = found["status"]["containerStatuses"][0]["containerID"]

    def check(image):
        installation.wait_ready(cluster)

        def is_alone():
            selector = "--selector=app.kubernetes.io/name=dragoman-driver"
            found = cluster.kubectl_json("-n", NAMESPACE, "get", "pods", selector)["items"]
            return [p["spec"]["containers"][0]["image"] for p in found] == [image]

        wait_for("the former driver has stopped", is_alone, 90.0)
        start_pod()
        for name, container in containers.items():
            (status,) = namespace.get("pod", name)["status"]["containerStatuses"]
            assert (status["containerID"], status["restartCount"]) == (container, 0)
            assert namespace.sh(name, "a", "true </dev/fuse </dev/mine && echo open") == "open\n"

    apply_old()
    selector = {"cel": {"expression": "device.attributes['host.dragoman.internal'].set == 'zero'"}}
    cluster.api(
        "POST",
        "/apis/resource.k8s.io/v1/deviceclasses",
        {"metadata": {"name": "host-zero"}, "spec": {"selectors": [selector]}},
    )
    namespace.apply(template("both", request("a", "host-fuse"), request("b", "host-zero")))
    check(OLD_IMAGE)
    start_pod()
    for step in (apply_new, take_over):
        step()
        start_pod()  # during the rollout
        check(IMAGE)
        earlier = list(containers)[-3]
        namespace.delete("pod", earlier)  # one version unprepares what the other has prepared
        del containers[earlier]
    namespace.delete("pod", *containers)
    assert not list(cluster.node.cdi_dir.iterdir())
    retried = re.compile(f"{CLAIM_NOT_READABLE_YET}|{NO_DRIVER}")
    events = namespace.get("events")["items"]
    failures = [e["message"] for e in events if e["reason"] == "FailedPrepareDynamicResources"]
    assert not [message for message in failures if not retried.search(message)], failures
