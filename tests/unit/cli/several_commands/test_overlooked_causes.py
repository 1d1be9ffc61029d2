"""Capacity beyond what a device has, and partners that a selector excludes."""

import json

import pytest

from dra_testing.objects import builders
from dra_testing.objects.small_clusters import GPU, node, pod, template
from dra_testing.programs.command_line import dra

NIC, ROOT = "nic.example.com", "example.com/root"


def run(command, objects):
    return dra(*command.split(), "-f", "-", stdin=json.dumps({"kind": "List", "items": objects}))


@pytest.mark.parametrize(("capacity", "is_reported"), [("16Gi", True), ("24Gi", False)])
def test_doctor_reports_shares_that_exceed_the_capacity(capacity, is_reported):
    card = {"allowMultipleAllocations": True, "capacity": {"memory": {"value": capacity}}}
    objects = node("n", card)
    for number in (1, 2):
        share = builders.result(GPU, "n", "gpu-0") | {
            "shareID": f"00000000-0000-4000-8000-00000000000{number}",
            "consumedCapacity": {"memory": "12Gi"},
        }
        status = builders.allocated(share)
        objects.append(builders.claim(f"c{number}", builders.request("r"), status=status))
    assert (f"have 24Gi of {capacity} memory" in run("doctor", objects).out) is is_reported


@pytest.mark.parametrize(("root", "is_named"), [("a", True), ("c", False)])
def test_explain_names_the_partner_that_a_selector_excludes(root, is_named):
    def nic(name, value, *, up):
        return {"name": name, "attributes": {ROOT: {"string": value}, "up": {"bool": up}}}

    gpus = node("n", {"attributes": {ROOT: {"string": "a"}}})
    nics = node("n", nic("down", root, up=False), nic("far", "b", up=True), driver=NIC)[1:]
    nics[0]["metadata"]["name"] = "nics"
    is_up = builders.selectors(f"device.attributes['{NIC}'].up")
    requests = builders.request("gpu"), builders.request("nic", NIC, selectors=is_up)
    pair = template(*requests, constraints=[{"matchAttribute": ROOT}])
    text = run("explain ml/user", [*gpus, *nics, pair, pod("user")]).out
    assert f"matchAttribute {ROOT}" in text
    assert (f"{NIC}/n/down: would have the right {ROOT} for nic" in text) is is_named
