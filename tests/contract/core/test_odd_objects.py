"""Whatever one user stores, operator, driver and commands go on, and say the same of the others.

The sandbox cannot store all such objects. It stores placeholders, and a proxy expands them.
"""

import contextlib
import json
import os
import random
import re

import pytest

from dra_cli.commands.drain.drained_pods import risks
from dra_cli.commands.drain.forecast import forecast
from dra_core.claims.configuration import configuration
from dra_core.errors import InvalidObject
from dra_core.model.claims import ClaimReference
from dra_core.model.devices import DeviceId
from dra_core.wire import json_text
from dra_driver.claims.claim_client import ClaimClient
from dra_driver.publishing.usage import AllocationClient
from dra_service.kube.client import ApiClient
from dra_service.kube.watch import follow
from dra_testing.api.fault_proxy import FaultProxy
from dra_testing.objects import builders, odd_objects
from dra_testing.operator import operator_process
from dra_testing.operator.operator_process import DRIVER, GROUP, NODE, EvictionHarness
from dra_testing.plugins.soak import FACTOR
from dra_testing.programs.command_line import dra
from testcluster import fixtures
from testcluster.polling import wait_for

pytestmark = pytest.mark.soak
SEED = int(os.environ["DRAGOMAN_SEED"])
ROUNDS = 2 * FACTOR


def test_only_what_is_too_deep_or_no_unicode_is_changed():
    def value(depth):
        """Returns JSON, and what it must be read as, at this level of the document."""
        if depth > deepest or (depth > 2 and chance.random() < 0.005):
            text = odd_objects.string(chance)
            return text, re.sub(
                "[\ud800-\udfff]", "\ufffd", json.loads(text.decode(errors="replace"))
            )
        (inner, read), (text, leaf) = value(depth + 1), value(deepest + 1)
        if chance.random() < 0.5:
            made = b"[%s, %s,[]]" % (text, inner), [leaf, read, cut([], depth + 1)]
        else:
            made = b"{%s:%s}" % (text, inner), {leaf: read}
        return made[0], cut(made[1], depth)

    def cut(read, depth):
        return read if depth <= json_text.MAX_DEPTH else json_text.CUT

    chance = random.Random(SEED)
    for _ in range(200 * FACTOR):
        deepest = chance.choice((3, 98, 99, 100, 101, 130))
        text, expected = value(1)
        assert json_text.loads(text) == expected
        with pytest.raises(ValueError):  # noqa: PT011
            json_text.loads(text[: chance.randrange(len(text))])


@pytest.fixture(scope="module")
def cluster(pytestconfig):
    wanted = {"controllers": "*,-device-taint-eviction-controller", "without": ("kube-scheduler",)}
    with fixtures.running(pytestconfig, **wanted) as made:
        operator_process.install(made)
        amounts = {"allocatable": {"pods": "1000"}, "capacity": {"pods": "1000"}}
        made.api("PATCH", f"/api/v1/nodes/{NODE}/status", {"status": amounts})
        made.api("POST", f"{GROUP}/deviceclasses", builders.device_class(DRIVER, DRIVER))
        yield made


class Tenant(EvictionHarness):
    def __init__(self, cluster, folder, stack, *, sandbox):
        super().__init__(cluster, folder)
        self.odd = odd_objects.OddValues(random.Random(SEED))
        self.admin, self.account, self._expand = cluster.kubeconfig, self.kubeconfig(), True
        if sandbox:
            proxy = stack.enter_context(contextlib.closing(FaultProxy(cluster.kubeconfig, folder)))
            proxy.rewrite, self._expand = self._as_stored, False
            self.admin = self.account = proxy.kubeconfig

    def _as_stored(self, text):
        """Also adds fields of a later Kubernetes."""
        pattern = rb'"odd-managed": ?"(\d+)"'
        text = re.sub(
            pattern, rb'"a":"b"},"managedFields":[{"fieldsV1":{"odd":"\1"}}],"new":{"a":1', text
        )
        return self.odd.expand(text)

    def send(self, method, path, body):
        """Returns the UID. The answer is not parsed."""
        if not self._expand and (managed := body["metadata"].pop("managedFields", None)):
            body["metadata"]["labels"] = {"odd-managed": managed[0]["fieldsV1"]["odd"]}
        text = json.dumps(body).encode()
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        with contextlib.closing(self.cluster.client.connect()) as connection:
            text = self.odd.expand(text) if self._expand else text
            connection.request(method, path, text, {"Content-Type": kind})
            answer = connection.getresponse()
            content = answer.read()
        assert answer.status < 300, content[:2000]
        return re.search(rb'"uid": ?"([^"]*)"', content)[1].decode()

    def create(self, name, device, depth):
        """A running pod with this device, a pod that waits, and what else commands read."""
        odd, core = self.odd, f"/api/v1/namespaces/{self.name}"
        metadata, spec = odd.metadata(name, depth), odd.claim_spec(DRIVER, depth and 1500)
        spec["devices"]["requests"][0]["exactly"].pop("count", None)
        uid = self.send("POST", self._claims, {"metadata": metadata, "spec": spec})
        running = odd.pod_spec(name) | {"nodeName": NODE, "terminationGracePeriodSeconds": 0}
        pod = self.send(
            "POST", self._pods, {"metadata": odd.metadata(name, depth), "spec": running}
        )
        result = {"request": "r", "driver": DRIVER, "pool": self.name, "device": device}
        config = [{"source": "FromClaim", **spec["devices"]["config"][0]}]
        status = {"allocation": {"devices": {"results": [result], "config": config}}}
        status["reservedFor"] = [{"resource": "pods", "name": name, "uid": pod}]
        self.send("PATCH", f"{self._claims}/{name}/status", {"metadata": {}, "status": status})

        waits = f"{name}-waits"
        body = {"metadata": odd.metadata(waits), "spec": odd.claim_spec(DRIVER)}
        self.send("POST", self._claims, body)
        pod = self.send(
            "POST", self._pods, {"metadata": odd.metadata(waits), "spec": odd.pod_spec(waits)}
        )
        about = {"name": waits, "namespace": self.name, "uid": pod}
        self.send("POST", f"{core}/events", odd.event(waits, about))
        body = {"metadata": odd.metadata(name), "spec": {"spec": odd.claim_spec(DRIVER)}}
        self.send("POST", f"{GROUP}/namespaces/{self.name}/resourceclaimtemplates", body)
        labels = {"app": name}
        template = {"metadata": {"labels": labels}, "spec": odd.pod_spec(waits)}
        spec = {"replicas": 0, "selector": {"matchLabels": labels}, "template": template}
        path = f"/apis/apps/v1/namespaces/{self.name}/deployments"
        self.send("POST", path, {"metadata": odd.metadata(name), "spec": spec})
        return ClaimReference(self.name, name, uid)


def answers(other, *source):
    """What the commands say of the objects in the namespace ``other``."""

    def run(*arguments):
        done = dra(*arguments, *source, "-o", "json")
        assert done.out, (arguments, done.err)
        return done.json()

    def about_other(items):
        return [item for item in items if other in json.dumps(item)]

    for command in (("explain", "-A"), ("doctor",), ("devices",)):
        assert dra(*command, *source).out, command
    return (
        about_other(run("devices")["devices"]),
        about_other(run("doctor")["findings"]),
        about_other(run("explain", "-A")["details"]),
        run("explain", "pod/waits", "-n", other),
    )


@pytest.mark.slow
@pytest.mark.control_plane
@pytest.mark.any_cluster
def test_the_objects_of_one_user_stop_nobody(cluster, tmp_path, pytestconfig):
    with contextlib.ExitStack() as stack:
        is_sandbox = pytestconfig.getoption("--cluster") == "sandbox"
        tenant = Tenant(cluster, tmp_path, stack, sandbox=is_sandbox)
        other = EvictionHarness(cluster, tmp_path)
        other.slice("s", {"name": "used"})
        tenant.slice("s", *({"name": f"dev-{number}"} for number in range(min(ROUNDS, 128))))
        other.pod_with("used", "runs")
        cluster.api(
            "POST", other._claims, builders.claim("waits", builders.request("r", "missing"))
        )
        waits = {"metadata": {"name": "waits"}, "spec": operator_process.pod_spec("waits")}
        waits["spec"]["tolerations"] = [{"operator": "Exists"}]
        cluster.api("POST", other._pods, waits)
        live = f"--kubeconfig={tenant.admin}"
        before = answers(other.name, live)
        assert all(before[i] for i in (0, 2, 3))

        flags = ("--mode=evict", "--pool-share=1", "--no-leader-election")
        flags += ("--explain-pending-after=1", "--hold-share=1")
        watching = stack.enter_context(
            tenant.operator(*flags, "--mode=observe", account=tenant.account)
        )
        watching.wait_synced()
        api = ApiClient.connect(tenant.admin)
        events = stack.enter_context(contextlib.closing(follow(api, f"{GROUP}/resourceclaims", "")))
        next(events)
        claims = [
            tenant.create(f"odd-{number}", f"dev-{number % 128}", 0 if number else 9900)
            for number in range(ROUNDS)
        ]

        assert any(event.object["metadata"]["uid"] == claims[-1].uid for event in events)
        assert {*claims} <= AllocationClient(api, DRIVER).of_all().keys()
        read = [ClaimClient(api).read(claim) for claim in claims]
        with pytest.raises(InvalidObject, match="nested too deeply; the limit is 93 levels"):
            configuration(read[0], read[0].allocation.devices.results[0], dict[str, str])

        assert answers(other.name, live) == before
        for file in (tmp_path / "snapshot.json", tmp_path / "snapshot.yaml"):
            assert dra("snapshot", file, live).status == 0
            assert answers(other.name, "-f", file)[0] == before[0]
        devices = dra("devices", live, f"--pool={tenant.name}", "-o", "json").json()["devices"]
        assert {device["state"] for device in devices} == {"used"}
        drained = [DeviceId(DRIVER, tenant.name, device["device"]) for device in devices]
        assert "would find no device" in forecast(api, drained, pytest.fail)[0]
        assert f"{tenant.name}/odd-0" in risks(api, drained)[-1]
        for name in (f"pod/odd-{ROUNDS - 1}", "pod/odd-0-waits", "deployment/odd-0"):
            done = dra("explain", name, "-n", tenant.name, live)
            assert done.out or name.partition("/")[2] in done.err

        def in_use():
            found = re.search(rf'in_use{{.*"{tenant.name}"}} (\d+)', watching.get("/metrics")[1])
            return found and int(found[1]) == len(devices)

        wait_for("the operator counts the devices of the odd claims", in_use)
        wait_for("it explains the other pod", lambda: other.notes("waits", "DevicesUnavailable"))
        listing = stack.enter_context(tenant.operator(*flags, account=tenant.account))
        listing.wait_synced()
        tenant.rule("all")
        wait_for(
            "the odd pods are evicted", lambda: len(listing.events("pod evicted")) == ROUNDS, 120
        )
        assert other.remaining() == {"runs", "waits"}
        for operator in (watching, listing):
            assert "watch_starts_total 1.0" in operator.get("/metrics")[1]
            assert not [r for r in operator.records() if r.get("level") == "error" or r.get("raw")]
            assert not operator.events("invalid object ignored")
