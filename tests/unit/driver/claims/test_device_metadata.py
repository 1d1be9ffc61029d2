"""The metadata files of a claim's devices, and where containers find them."""

import json
import os
from pathlib import Path

import pytest

from dra_driver import api
from dra_testing.driver.claims_in_memory import DRIVER, result, until

POD_CLAIM_NAME = "resource.kubernetes.io/pod-claim-name"
FOLDER = "/var/run/kubernetes.io/dra-device-attributes"


@pytest.fixture
def node(driver):
    driver.vendor.details = {"metadata": {"model": "A100"}}
    return driver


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
    results = [result("gpu-0", f"r{number}", adminAccess=True) for number in range(32)]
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


def test_containers_of_any_user_can_read_the_file_whatever_the_umask(node):
    umask = os.umask(0o077)
    try:
        mount = prepare(node)
    finally:
        os.umask(umask)
    assert Path(mount["hostPath"]).stat().st_mode & 0o777 == 0o644


def test_a_file_whose_mode_was_changed_becomes_readable_again(node):
    file = Path(prepare(node)["hostPath"])
    file.chmod(0o600)
    assert node.prepare("a") == ""
    assert file.stat().st_mode & 0o777 == 0o644


def test_a_running_container_sees_new_metadata_in_the_file_that_it_has_mounted(node):
    mount = prepare(node)
    with Path(mount["hostPath"]).open() as mounted:
        node.vendor.details = {"metadata": {"model": "T4"}}
        node.edits_changed.set()
        node.wait_for_call("prepare a", 2)
        assert node.prepare("a") == ""

        text = mounted.read()

    assert text.count('"T4"') == 2, "one for each version"
    assert text.endswith("\n}\n")
    assert text.count("\n}\n") == 2
    assert content(mount)["metadata"]["generation"] == 2


def test_the_generation_stays_if_the_metadata_is_the_same_after_a_reboot(node):
    mount = prepare(node)
    node.start(boot="second")
    assert node.prepare("a") == ""
    assert content(mount)["metadata"]["generation"] == 1


def test_a_lost_file_is_restored_from_the_checkpoint(node):
    mount = prepare(node)
    before = content(mount)
    node.stop()
    Path(mount["hostPath"]).unlink()

    node.start()

    until(lambda: Path(mount["hostPath"]).exists())
    assert content(mount) == before
    assert node.vendor.calls == []


def test_only_the_requests_with_metadata_get_a_mount(node):
    described = api.PreparedDevice(metadata={"model": "A100"})
    node.vendor.prepare = lambda _claim, _results: [described, api.ContainerEdits()]
    node.server.allocate("a", result("gpu-0", "described"), result("gpu-1", "plain"))

    assert node.begin("prepare", "a").error() == ""

    edits = node.container_edits("a")
    [mount] = edits["a_0_described_gpu-0"]["mounts"]
    assert "A100" in Path(mount["hostPath"]).read_text()
    assert "mounts" not in edits["a_1_plain_gpu-1"]
