"""Doctor's findings for devices in use that a vendor's driver has dropped, and for old kubelets."""

import pytest

from dra_core.control.maintenance import KIND
from dra_testing.objects import builders
from dra_testing.objects.vendor_nodes import NODE, VendorNode
from dra_testing.programs.command_line import dra, write


@pytest.fixture
def findings(tmp_path):
    def run(*objects):
        file = write(tmp_path / "cluster.yaml", *objects)
        report = dra("doctor", "-f", file, "--min-age=0s", "-ojson").json()
        return {item["code"]: item for item in report["findings"]}

    return run


def without_first_gpu():
    return VendorNode("nvidia").use().change({"gpu-0": None})


def test_a_lost_function_is_an_error_beside_a_hidden_interface(findings):
    found = findings(*VendorNode("dranet").use().fail().objects())
    assert "pci-0000-3b-00-2 of claim first/first" in found["device-gone"]["text"]
    assert "dummy0" not in found["device-gone"]["text"]
    assert "dummy0" in found["device-unlisted"]["text"]


def test_dra_devices_names_the_pod_of_a_lost_function_only(tmp_path):
    file = write(tmp_path / "node.yaml", *VendorNode("dranet").use().fail().objects())
    notices = dra("devices", "-f", file, f"--node={NODE}", "--driver=dra.net").err
    assert "1 device that dra.net does not publish, in use by pod first/first;" in notices


@pytest.mark.parametrize(
    "change",
    [{"status": {"phase": "Succeeded"}}, {"spec": builders.pod_spec(builders.from_claim("whole"))}],
    ids=["finished", "not bound"],
)
def test_an_unpublished_device_is_no_error_without_a_running_pod(findings, change):
    objects = list(without_first_gpu().objects())
    assert "device-gone" in findings(*objects)
    for item in objects:
        if (item["kind"], item["metadata"]["name"]) == ("Pod", "whole"):
            item.update(change)
    assert "device-gone" not in findings(*objects)


@pytest.mark.parametrize("is_dry_run", [False, True])
def test_a_card_that_waits_for_approval_is_an_error_only_under_a_dry_run(findings, is_dry_run):
    card = {"driver": "gpu.nvidia.com", "pool": NODE, "device": "gpu-0"}
    waiting = {"card": card, "fault": {"message": "xid"}, "holds": [{"device": "gpu-0"}]}
    spec = {"when": {"unhealthy": True}, "requireApproval": True, "dryRun": is_dry_run}
    status = {"awaitingApproval": [waiting]}
    policy = builders.resource("DeviceRepairPolicy", "p", spec, KIND["apiVersion"], status=status)
    assert ("device-gone" in findings(*without_first_gpu().objects(), policy)) == is_dry_run


def test_the_taint_of_a_compute_domain_is_no_finding(findings):
    taint = builders.taint("compute-domain.nvidia.com/computeDomain", "NoSchedule")
    node = VendorNode("nvidia").use().change({"gpu-0": {"taints": [taint]}})
    assert "tainted-in-use" not in findings(*node.objects())


@pytest.mark.parametrize(
    ("version", "is_reported"),
    [("v1.34.0", True), ("v1.34.1-eks-113cf36", True), ("v1.34.2", False), ("v1.34.11", False)],
)
def test_a_kubelet_that_can_hang_is_reported_on_a_node_with_devices(findings, version, is_reported):
    status = {"nodeInfo": {"kubeletVersion": version}}
    slices = list(VendorNode("sriov").slices())
    found = findings(builders.node(NODE, status=status), *slices)
    assert ("kubelet-old" in found) == is_reported
    assert "kubelet-old" not in findings(builders.node("without-devices", status=status), *slices)
