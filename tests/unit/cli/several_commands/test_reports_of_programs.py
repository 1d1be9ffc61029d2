"""What the driver and the operator report reaches the commands, also through a snapshot.

Their own code writes the reports. Each problem has a driver that is named after it.
"""

import functools
import threading
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock, patch

import pytest

from dra_core.control.temporary_taints import TemporaryTaint
from dra_core.errors import ApiInvalid, PreparationFailed
from dra_core.model.claims import ClaimReference
from dra_core.model.devices import DeviceId
from dra_core.model.taints import DeviceTaint
from dra_driver.api import BindingConditionUpdate
from dra_driver.claims.claim_client import ClaimClient
from dra_driver.claims.conditions import BindingConditions
from dra_driver.claims.recovery_failures import RecoveryFailures
from dra_driver.claims.status_refusals import StatusRefusals
from dra_driver.claims.storage_check import StorageCheck
from dra_driver.kubelet.registration_wait import RegistrationWait
from dra_driver.process.event_sender import EventSender
from dra_driver.publishing.discovery import DiscoveryResult
from dra_operator.attaching.api_clients import TaintRuleClient
from dra_operator.process.events import KubeEventRecorder
from dra_service.kube.client import ApiClient
from dra_testing.api import embedded_api
from dra_testing.driver.publisher_in_memory import NODE, PublisherInMemory, device, pool
from dra_testing.objects.builders import claim_of, resource, resource_slice
from dra_testing.operator import attaching_simulation
from dra_testing.operator.attaching_simulation import FAILED, READY, T0
from dra_testing.programs.command_line import dra, write

path = "/apis/resource.k8s.io/v1/{}".format
CONDITIONS = {"bindingConditions": [READY], "bindingFailureConditions": [FAILED]}
INVALID = device("odd", attributes={"celsius": 1.5})
TAINTED = device("gpu", taints=(DeviceTaint("example.com/hot", "NoSchedule"),))


class Driver:
    def __init__(self, api, name):
        self.api = api
        self.name = name
        self.device = DeviceId(f"{name}.test", NODE, "gpu")
        self.harness = PublisherInMemory()

    def create(self, plural, item):
        return self.api.request("POST", path(plural), None, item)

    def report(self, reason, note):
        sender = EventSender(self.api, self.device.driver, NODE)
        sender.send(self.harness.api.owner(), reason, note)
        sender._post(sender._queue.get_nowait())  # its thread would never end

    def publish(self, *devices):
        self.harness.publish(pool(NODE, *devices))
        self.store()

    def store(self):
        """Copies what the publisher has written to the API server."""
        for item in self.harness.api.items.values():
            spec = item["spec"] | {"driver": self.device.driver}
            self.create("resourceslices", resource("ResourceSlice", self.name, spec))
        for text in self.harness.notes:
            self.report(*text.split(": ", 1))

    def request(self):
        selector = {"cel": {"expression": f'device.driver == "{self.device.driver}"'}}
        self.create("deviceclasses", resource("DeviceClass", self.name, {"selectors": [selector]}))
        spec = {"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": self.name}}]}}
        self.create("namespaces/default/resourceclaims", resource("ResourceClaim", self.name, spec))

    def allocate(self, **fields):
        if not self.harness.api.items:
            published = resource_slice(NODE, {"name": "gpu"}, driver=self.device.driver)
            self.create("resourceslices", published)
        claim = claim_of("/".join(self.device), self.name, "default")
        claim["status"]["allocation"]["devices"]["results"][0] |= fields
        claims = "namespaces/default/resourceclaims"
        stored = self.create(claims, claim) | {"status": claim["status"]}
        self.api.request("PUT", path(f"{claims}/{self.name}/status"), None, stored)
        return ClaimReference("default", self.name, stored["metadata"]["uid"])


def report_publishing(driver):
    driver("rejected").publish(INVALID)
    driver("partly").publish("gpu", INVALID)
    driver("invalid").publish("gpu", "gpu")
    driver("solved").harness.publish(pool(NODE, INVALID))
    driver("solved").publish("odd")
    driver("discovery").harness.handle(DiscoveryResult(error="no kernel module"))
    driver("discovery").harness.step()
    driver("discovery").store()
    driver("conflict").harness.api.pools_of_nodes = {"taken": "a slice of n2"}
    driver("conflict").harness.publish(pool(NODE, "gpu"), pool("taken", "gpu"))
    driver("conflict").store()
    driver("enabled").harness.api.dropped = {"taints"}
    driver("enabled").publish(TAINTED)
    driver("gate").harness.api.dropped = {"allowMultipleAllocations"}
    driver("gate").publish(device("gpu", allow_multiple_allocations=True))
    driver("dropped").harness.api.dropped = {"attributes"}
    driver("dropped").publish(device("gpu", attributes={"model": "x"}))
    driver("removed").harness.prepared = {"gpu"}
    driver("removed").harness.publish(pool(NODE, "gpu", "spare"))
    driver("removed").publish("spare")
    driver("removed").allocate()


def report_node(driver):
    StorageCheck(
        [Path(__file__)], limit_to_devices_in_use=Mock(), report=driver("storage").report
    ).check()
    clock = iter([0, 60]).__next__
    report = driver("unregistered").report
    RegistrationWait(
        threading.Event(),
        Path("/k"),
        30,
        limit_to_devices_in_use=Mock(),
        report=report,
        clock=clock,
    ).check()


def report_claims(driver):
    for name in "rejected", "storage", "unregistered":
        driver(name).request()

    claim = driver("recovery").allocate()
    for cause in "an earlier cause", "no daemon":
        RecoveryFailures(driver("recovery").report).add(claim, PreparationFailed(cause))

    claim = driver("status").allocate()
    StatusRefusals(driver("status").report).report(claim, ApiInvalid("too large"))

    deleted = replace(driver("namesake").allocate(), uid="deleted")
    RecoveryFailures(driver("namesake").report).add(deleted, PreparationFailed("no daemon"))
    StatusRefusals(driver("namesake").report).report(deleted, ApiInvalid("too large"))

    failed = driver("failed")
    conditions = BindingConditions("failed.test", ClaimClient(failed.api), lambda: T0, Mock())
    claim = failed.allocate(**CONDITIONS)
    conditions.set(BindingConditionUpdate(claim, NODE, "gpu", FAILED, met=True, reason="PortDown"))


def report_attaching(driver, api):
    for name in "unattachable", "elsewhere":
        driver(name).allocate()
        taint = TemporaryTaint(driver(name).device, T0, is_hold=name == "elsewhere")
        TaintRuleClient(api, path).create(taint)

    claim = driver("refused").allocate(**CONDITIONS)
    events = KubeEventRecorder(api, path, "operator", "Attach")
    harness = attaching_simulation.SimulationHarness()
    harness.record = lambda _, *event: events.record(claim, *event)
    harness.server.forbidden = True
    harness.server.allocate("refused", attaching_simulation.result("gpu"))
    harness.run(10)


@pytest.fixture(scope="module")
def kubeconfig(tmp_path_factory):
    with embedded_api.serve(DRAConsumableCapacity=False) as server:
        content = {
            "clusters": [{"name": "c", "cluster": {"server": server.url}}],
            "contexts": [{"name": "c", "context": {"cluster": "c"}}],
            "current-context": "c",
        }
        file = write(tmp_path_factory.mktemp("reports") / "kubeconfig", content)
        api = ApiClient.connect(file)
        server.ok("POST", "/api/v1/nodes", {"metadata": {"name": NODE}})
        driver = functools.cache(functools.partial(Driver, api))
        report_publishing(driver)
        report_node(driver)
        report_claims(driver)
        report_attaching(driver, api)
        yield file


@pytest.fixture(scope="module", params=["cluster", "snapshot"])
def run(request, kubeconfig):
    source = ("--kubeconfig", kubeconfig)
    if request.param == "snapshot":
        file = kubeconfig.with_name("snapshot.json")
        assert dra("snapshot", file, *source).status == 0
        source = ("-f", file)
    with patch("dra_cli.commands.doctor._PAUSE", 0):
        yield functools.cache(lambda *command: dra(*command, *source))


def findings(run, name):
    found = run("doctor", "--min-age=3600", "-o", "json").json()["findings"]
    return [item for item in found if f"driver {name}.test" in f"{item['object']} {item['text']}"]


@pytest.mark.parametrize(
    ("name", "code", "text"),
    [
        ("rejected", "devices-rejected", "offers no devices on n1; Event DevicesRejected"),
        ("partly", "devices-rejected", "leaves out some devices on n1; Event DevicesRejected"),
        ("invalid", "devices-rejected", "two devices named 'gpu'"),
        ("discovery", "devices-rejected", "no kernel module"),
        ("conflict", "devices-rejected", "Event PoolNameConflict"),
        ("storage", "devices-rejected", "Event StorageFailed"),
        ("unregistered", "not-registered", "--root-dir is /k"),
        ("gate", "fields-dropped", "DRAConsumableCapacity"),
        ("dropped", "fields-dropped", "devices[].attributes"),
        ("recovery", "recovery-failed", "no daemon"),
        ("removed", "tainted-in-use", "/removed:NoSchedule"),
        ("unattachable", "tainted-in-use", "dragoman-attach-failed"),
    ],
)
def test_doctor_quotes_the_report(run, name, code, text):
    (finding,) = findings(run, name)
    assert finding["code"] == code
    assert text in finding["text"]


@pytest.mark.parametrize("name", ["solved", "enabled", "namesake", "elsewhere"])
def test_doctor_omits_a_report_that_is_outdated_or_no_fault(run, name):
    assert findings(run, name) == []


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("status", "too large"),
        ("failed", f"{FAILED}: PortDown"),
        ("refused", "Event DeviceConditionRefused"),
    ],
)
def test_explain_quotes_the_report_for_its_claim_alone(run, name, text):
    assert text in run("explain", f"claim/{name}").out
    assert text not in run("explain", "claim/namesake").out


@pytest.mark.parametrize("name", ["rejected", "storage", "unregistered"])
def test_explain_says_why_a_driver_offers_no_devices(run, name):
    (finding,) = findings(run, name)
    end_of_note = finding["text"][-30:]
    assert end_of_note in run("explain", f"claim/{name}").out


@pytest.mark.parametrize("name", ["removed", "unattachable", "elsewhere"])
def test_devices_shows_the_taint(run, name):
    assert any(row.startswith(f"{name}.test n1 gpu used,tainted") for row in run("devices").rows)
