"""Any text of a driver reaches the status of a claim, although apply patches are read as YAML."""

import json
import sys

import pytest

from dra_testing.driver.node_folders import VENDOR_PROGRAM
from testcluster.polling import wait_for

pytestmark = [pytest.mark.any_cluster, pytest.mark.slow]

CLAIMS = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims"
TEXT = "hot \U0001f525 é \0\x1b\x7f\x80 \x85 \x9f \u2028 \u2029\ufeff\ufffe\uffff \\ud83d\t\n"
DATA = {"text": TEXT, TEXT: [1e-07, "yes", None], "é" * 500: "<<"}
DRIVER = f"""
from dra_driver import api
from dra_testing.sample_drivers.vendor_driver import VendorDriver

class Talker(VendorDriver):
    def prepare(self, claim, results):
        return [api.PreparedDevice(data={DATA!a} | {{"file": "x-\\udcff"}})]

raise SystemExit(api.main(profiles={{"vendor": Talker}}))
"""


def start(node):
    node.launch(**VENDOR_PROGRAM | {"program": (sys.executable, "-c", DRIVER)}).wait_for("serving")


def test_all_characters_are_written(node):
    start(node)
    claim = node.claim("plain-0")
    assert node.prepare(claim) == ""

    def devices():
        return node.cluster.api("GET", f"{CLAIMS}/{claim.name}")["status"].get("devices")

    assert wait_for("the status", devices, 20)[0]["data"] == DATA | {"file": "x-\ufffd"}


@pytest.mark.parametrize("status", [400, 413, 500])
def test_each_claim_whose_status_is_refused_has_an_event(node, status):
    with node.outage() as proxy:
        proxy.clear()
        proxy.add(lambda request: request.method == "PATCH", status=status)
        start(node)
        claims = [node.claim("plain-0"), node.claim("plain-1")]
        assert [node.prepare(claim) for claim in claims] == ["", ""]

        def reported():
            text = json.dumps(node.cluster.api("GET", "/api/v1/namespaces/default/events"))
            return all(f"status.devices of claim default/{claim.name}" in text for claim in claims)

        wait_for("an Event for each claim", reported, 20)
