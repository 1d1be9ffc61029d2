"""A real kubelet and a vendor's driver that has partitions and is slow."""

from __future__ import annotations

import pytest

from dra_testing.driver.node_folders import VENDOR, VENDOR_PROGRAM
from dra_testing.driver.slice_watcher import driver_kubeconfig, slices_of
from dra_testing.e2e.namespace import Namespace
from dra_testing.objects.builders import device_class, request, template
from dra_testing.objects.pods import CLAIM_NOT_READABLE_YET, sleeping_pod
from testcluster.polling import wait_for

pytestmark = pytest.mark.node


@pytest.fixture
def namespace(cluster_node, start_driver, tmp_path):
    """The driver's ``unprepare`` takes longer than its ``--claim-timeout``."""
    node = cluster_node.require_node()
    driver = start_driver(
        f"--node-name={node.name}",
        f"--kubeconfig={driver_kubeconfig(cluster_node, node.name)}",
        f"--kubelet-root={node.kubelet_root}",
        f"--cdi-dir={node.cdi_dir}",
        "--profile=vendor",
        f"--option=folder={tmp_path}",
        "--option=card=yes",
        "--option=seconds=3",
        "--claim-timeout=2",
        "--on-stop=withdraw",
        **VENDOR_PROGRAM,
    )
    driver.wait_for("registered with the kubelet", timeout=60.0)
    wait_for("slices are published", lambda: slices_of(cluster_node, VENDOR))
    made = Namespace(cluster_node, f"vendor-{tmp_path.name.replace('_', '-')}")
    made.apply(device_class(VENDOR, VENDOR))
    yield made
    cluster_node.kubectl("-n", made.name, "delete", "pods", "--all", "--timeout=60s")
    made.close()
    cluster_node.kubectl("delete", "deviceclass", VENDOR)
    driver.finish()


def consumer(name, part, **fields):
    expression = f"device.attributes['{VENDOR}'].?part.orValue('') == '{part}'"
    wanted = template(
        name, request("r", VENDOR, selectors=[{"cel": {"expression": expression}}], **fields)
    )
    return wanted, sleeping_pod(name, {"r": {"resourceClaimTemplateName": name}}, {"a": ["r"]})


def test_a_pod_ends_although_unprepare_takes_too_long(namespace, tmp_path):
    namespace.apply(*consumer("slow", "part-quarter"))
    namespace.running("slow", timeout=60.0)

    namespace.cluster.kubectl("-n", namespace.name, "delete", "pod", "slow", "--timeout=60s")

    calls = (tmp_path / "calls").read_text().split()[::2]
    assert calls == ["prepare", "unprepare"]


def test_a_partition_waits_for_the_card_of_a_pod_that_was_deleted_by_force(namespace, tmp_path):
    namespace.apply(*consumer("whole", "part-whole"))
    namespace.running("whole", timeout=60.0)
    (holder,) = namespace.get("resourceclaims")["items"]
    (tmp_path / "busy").touch()  # the card cannot be released
    namespace.cluster.kubectl("-n", namespace.name, "delete", "pod", "whole", "--force")

    # Without the toleration, the taint of the failed unprepare would keep the pod off the node.
    namespace.apply(*consumer("half", "part-half-0", tolerations=[{"operator": "Exists"}]))

    def refusals():
        events = namespace.get("events")["items"]
        failures = [e["message"] for e in events if e["reason"] == "FailedPrepareDynamicResources"]
        return [message for message in failures if CLAIM_NOT_READABLE_YET not in message]

    try:
        message = wait_for("the kubelet reports the refusal", refusals, 120.0, interval=0.5)[0]
    finally:
        (tmp_path / "busy").unlink()
    assert "part-half-0 needs 2 of counter 'slots'" in message
    assert holder["metadata"]["uid"] in message
    namespace.running("half", timeout=150.0)
