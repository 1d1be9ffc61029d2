"""The driver refuses a new claim that is too large, and stays within its memory for all others."""

import json
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from dra_core.wire import weights
from dra_testing.driver.kubelet import Claim
from dra_testing.driver.node_folders import VENDOR, open_barrier
from dra_testing.driver.prepared_claims import Node
from dra_testing.objects import large_objects
from dra_testing.objects.large_objects import compact
from dra_testing.programs import process_figures
from testcluster.polling import wait_for

pytestmark = pytest.mark.any_cluster
needs_proc = pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")

CHART_LIMIT_MIB = 300
CLAIM_LIMIT = 6 * 2**20
TOO_LARGE = "is too large: it would take more than the driver's limit of 6 MiB of memory"
PATH = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims"


class TenantsNode(Node):
    def allocated(self, body, *devices, consumers=1):
        """Creates a claim, and allocates it as the scheduler does."""
        name = body["metadata"]["name"]
        made = self.cluster.client.ok("POST", PATH, compact(body))
        (request,) = body["spec"]["devices"]["requests"]
        common = {"request": "r", "driver": VENDOR, "pool": self.harness.node}
        common["tolerations"] = request["exactly"].get("tolerations", [])
        results = [common | {"device": device} for device in devices]
        entries = body["spec"]["devices"].get("config", ())
        config = [{"source": "FromClaim", **entry} for entry in entries]
        made["status"] = {
            "allocation": {"devices": {"results": results, "config": config}},
            "reservedFor": [consumer() for _ in range(consumers)],
        }
        self.cluster.client.ok("PUT", f"{PATH}/{name}/status", compact(made))
        return Claim("default", name, made["metadata"]["uid"])

    def weight(self, claim):
        return weights.of_value(self.cluster.api("GET", f"{PATH}/{claim.name}"))

    def grow(self, claim):
        """Adds labels, until the claim weighs more than a new one may."""
        large_objects.add_labels(self.cluster.client, f"{PATH}/{claim.name}")

    def errors(self, claims):
        """Prepares the claims in one call, which is repeated after a timeout."""

        def final_errors():
            answers = self.harness.kubelet().prepare(*claims, timeout=300)
            errors = {answer.error for answer in answers.values()}
            assert not any("the kubelet will retry" in error for error in errors)
            return errors

        return wait_for("the call ends in time", final_errors, 600)

    def completed(self, driver, operation):
        records = driver.events("claim operation completed")
        return sum(record["operation"] == operation for record in records)


def consumer():
    uid = str(uuid.uuid4())
    return {
        "apiGroup": "example.com",
        "resource": "workloads",
        "name": f"trainer-{uid}",
        "uid": uid,
    }


@pytest.fixture
def node(short_path, control_plane, start_driver):
    yield TenantsNode(short_path, control_plane, start_driver)
    for item in control_plane.api("GET", PATH)["items"]:
        control_plane.api("DELETE", f"{PATH}/{item['metadata']['name']}")


def with_parameters(name):
    return large_objects.claim_with_parameters(name, driver=VENDOR, entries=5, items=112)


def with_tolerations(name):
    body = large_objects.claim(name)
    body["spec"]["devices"]["requests"][0]["exactly"]["tolerations"] = large_objects.tolerations(
        7700
    )
    return body


def with_long_owner(name):
    owner = large_objects.owner(name=large_objects.WIDE + "x" * 1_400_000)
    return large_objects.claim(name, ownerReferences=[owner])


def test_a_new_claim_that_is_too_large_is_refused_and_the_others_are_prepared(node):
    driver = node.start("--http-address=127.0.0.1:0", "--log-level=debug")
    large = node.allocated(large_objects.claim_with_parameters("large", entries=6), "plain-0")
    ordinary = node.allocated(large_objects.claim("ordinary"), "plain-1")

    answers = node.harness.kubelet().prepare(large, ordinary)

    assert f"claim default/large (UID {large.uid}) {TOO_LARGE}" in answers[large.uid].error
    assert answers[ordinary.uid].error == ""
    assert node.harness.calls() == [f"prepare {ordinary.uid}"]
    assert node.unprepare(large) == ""
    counted = 'seconds_count{operation="prepare",result="invalid_parameters"} 1.0'
    wait_for("it counts as its author's mistake", lambda: counted in driver.get("/metrics")[1])


def test_a_claim_with_32_devices_256_pods_and_64_kib_of_applied_parameters_passes(node):
    node.start()
    parameters = {"rules": [{"name": f"rule-{n}", "port": n} for n in range(290)]}
    assert len(compact(parameters)) > 8 * 2**10
    body = large_objects.claim("wide")
    body["spec"]["devices"]["config"] = [
        {"opaque": {"driver": VENDOR, "parameters": parameters}}
    ] * 8
    applied = {"kubectl.kubernetes.io/last-applied-configuration": json.dumps(body)}
    body["metadata"]["annotations"] = applied

    claim = node.allocated(body, *(f"plain-{n}" for n in range(32)), consumers=256)

    assert len(node.device_ids(claim)) == 32


@pytest.mark.slow
@pytest.mark.parametrize("left", ["both files", "the checkpoint", "the CDI file"])
def test_a_prepared_claim_is_served_after_it_has_grown(node, left):
    driver = node.start()
    claim = node.allocated(large_objects.claim("grows"), "described-0")
    assert node.prepare(claim) == ""
    # Unlike grow(), this keeps the record of who owns the status, without which none is cleared.
    heavy = {"annotations": {"list": "0," * 125_000}}
    node.cluster.api("PATCH", f"{PATH}/grows", {"metadata": heavy})
    assert node.weight(claim) > CLAIM_LIMIT
    driver.stop()
    if left == "the checkpoint":
        node.reboot()
    if left == "the CDI file":
        node.harness.checkpoint(claim.uid).unlink()

    def device_statuses():
        return node.cluster.api("GET", f"{PATH}/grows")["status"].get("devices")

    node.start()
    assert node.prepare(claim) == ""
    wait_for("its status is written", device_statuses, 60)
    assert node.unprepare(claim) == ""
    assert node.files() == set()
    wait_for("its status is cleared", lambda: not device_statuses(), 60)


def open_barriers_once_all_claims_wait(node, driver, barriers, calls_before=0):
    """Lets the driver hold as many claims as it will, and prepares an ordinary claim meanwhile."""

    def waiting():
        in_vendor = len(node.harness.calls()) - calls_before
        return in_vendor + len(driver.events("claim operation waits"))

    wait_for("all claims wait", lambda: waiting() >= len(barriers), 180)
    assert node.prepare(node.claim(f"plain-{uuid.uuid4().hex[:8]}")) == ""
    with ThreadPoolExecutor(len(barriers)) as threads:
        list(threads.map(open_barrier, barriers))


@needs_proc
@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize("build", [with_parameters, with_tolerations])
def test_fifty_claims_at_the_limit_fit_into_the_memory_of_the_chart(node, build):
    claims = [node.allocated(build(f"c{n}"), f"slow-{n}") for n in range(50)]
    assert 0.9 * CLAIM_LIMIT < node.weight(claims[0]) < CLAIM_LIMIT
    barriers = [node.harness.barrier(str(n)) for n in range(50)]

    driver = node.start("--orphan-interval=1")
    with ThreadPoolExecutor(1) as kubelet:
        errors = kubelet.submit(node.errors, claims)
        open_barriers_once_all_claims_wait(node, driver, barriers)
        assert errors.result() == {""}
    assert process_figures.peak(driver.pid) < CHART_LIMIT_MIB
    driver.stop()

    node.reboot()
    calls_before = len(node.harness.calls()) + 1  # the ordinary claim is prepared again, too
    driver = node.start("--orphan-interval=1")
    open_barriers_once_all_claims_wait(node, driver, barriers, calls_before)
    wait_for("all are recovered", lambda: node.completed(driver, "recover") >= 51, 180)
    # A check asks for only a few claims, so a single orphan could wait for many checks.
    for claim in claims[::5]:
        node.cluster.api("DELETE", f"{PATH}/{claim.name}")
    driver.wait_for("claim orphaned", timeout=600)
    assert process_figures.peak(driver.pid) < CHART_LIMIT_MIB


@needs_proc
@pytest.mark.slow
def test_fifty_claims_that_fail_in_one_call_fit_into_the_memory_of_the_chart(node):
    claims = [node.allocated(with_parameters(f"c{n}"), f"invalid-{n}") for n in range(50)]
    driver = node.start()

    assert "" not in node.errors(claims)
    assert process_figures.peak(driver.pid) < 0.7 * CHART_LIMIT_MIB


@needs_proc
@pytest.mark.slow
@pytest.mark.timeout(900)
def test_claims_that_have_grown_fit_into_the_memory_after_a_reboot_and_a_restart(node):
    claims = [node.allocated(large_objects.claim(f"c{n}"), f"plain-{n}") for n in range(24)]
    driver = node.start()
    assert node.errors(claims) == {""}
    for claim in claims:
        node.grow(claim)

    for _ in range(2):
        driver.stop()
        node.reboot()
        driver = node.start()
        assert node.errors(claims) == {""}
        assert process_figures.peak(driver.pid) < CHART_LIMIT_MIB


@needs_proc
@pytest.mark.slow
@pytest.mark.parametrize("build", [large_objects.claim_with_parameters, with_long_owner])
def test_a_driver_that_has_lost_a_device_lists_large_claims_within_its_memory(node, build):
    node.register()
    for number in range(30):
        node.cluster.client.ok("POST", PATH, compact(build(f"c{number}")))

    def published():
        slices = node.cluster.api("GET", "/apis/resource.k8s.io/v1/resourceslices")["items"]
        own = [item for item in slices if item["spec"].get("nodeName") == node.harness.node]
        return sum(len(item["spec"]["devices"]) for item in own)

    with node.start("--option=count=2"):
        wait_for("both devices are published", lambda: published() == 2)
    driver = node.start("--option=count=1")

    wait_for("the unused device is withdrawn", lambda: published() == 1, 120)
    assert node.prepare(node.claim("plain-0")) == ""
    assert process_figures.peak(driver.pid) < 0.7 * CHART_LIMIT_MIB
