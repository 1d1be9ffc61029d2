"""The metadata files of a claim's devices, and where containers find them."""

import json
from pathlib import Path

import pytest

from dra_testing.driver.claims_in_memory import DRIVER, ClaimsHarness
from dra_testing.objects import builders

POD_CLAIM_NAME = "resource.kubernetes.io/pod-claim-name"
FOLDER = "/var/run/kubernetes.io/dra-device-attributes"


@pytest.fixture
def node(tmp_path):
    harness = ClaimsHarness(tmp_path)
    harness.vendor.details = {"metadata": {"model": "A100"}}
    harness.start()
    yield harness
    harness.stop()


def prepare(node, **metadata):
    """Prepares the claim "a" with these fields of its metadata, and returns its only mount."""
    node.server.allocate("a", "gpu-0")
    node.server.claims["a"]["metadata"] |= metadata
    assert node.prepare("a") == ""
    [device] = json.loads(node.cdi_file("a").read_text())["devices"]
    [mount] = device["containerEdits"]["mounts"]
    return mount


def content(mount):
    """Returns the first of the objects in a metadata file."""
    first, _ = json.JSONDecoder().raw_decode(Path(mount["hostPath"]).read_text())
    return first


@pytest.mark.parametrize("name", ["gpu", "a" * 63], ids=["short", "longest"])
def test_a_generated_claim_is_found_under_its_name_in_the_pod(node, name):
    mount = prepare(node, annotations={POD_CLAIM_NAME: name})
    expected = f"{FOLDER}/resourceclaimtemplates/{name}/r/{DRIVER}-metadata.json"
    assert mount["containerPath"] == expected
    assert content(mount)["podClaimName"] == name


NO_DNS_LABELS = {"too long": "a" * 64, "path": "../../etc", "line": "gpu\n", "empty": ""}


@pytest.mark.parametrize("case", NO_DNS_LABELS)
def test_an_annotation_that_kubernetes_cannot_have_written_is_ignored(node, case):
    mount = prepare(node, annotations={POD_CLAIM_NAME: NO_DNS_LABELS[case]})
    assert mount["containerPath"] == f"{FOLDER}/resourceclaims/a/r/{DRIVER}-metadata.json"
    assert "podClaimName" not in content(mount)


def test_no_long_text_of_a_claim_is_stored_once_for_each_device(node):
    text = "x" * 5000
    results = [
        builders.result(DRIVER, "n1", "gpu-0", f"r{number}", adminAccess=True)
        for number in range(32)
    ]
    opaque = {"driver": DRIVER, "parameters": {"note": text}}
    node.server.allocate("a", "gpu-0")
    claim = node.server.claims["a"]
    claim["metadata"]["annotations"] = {POD_CLAIM_NAME: text, "note": text}
    claim["metadata"]["ownerReferences"] = [{"kind": "K", "name": text, "uid": text}]
    claim["status"]["allocation"]["devices"] = {
        "results": results,
        "config": [{"source": "FromClaim", "opaque": opaque}],
    }

    assert node.prepare("a") == ""

    files = [path for path in node.folder.rglob("*") if path.is_file()]
    assert len(files) > len(results)
    assert sum(path.read_text().count(text) for path in files) <= 5
