"""The operator as a process behind a proxy, which can silence, break and expire single watches."""

import contextlib
import json
import threading

from dra_core.control.maintenance import KIND, PATH
from dra_testing.api.fault_proxy import FaultProxy
from dra_testing.operator import operator_process
from dra_testing.operator.ending_pods import ending_pods_without_grace
from dra_testing.operator.operator_process import DRIVER, EvictionHarness
from dra_testing.programs.metric_values import scraped
from testcluster import fixtures
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

LONG = 120.0
BUSY = {"status": 429, "headers": {"Retry-After": "1"}}


@contextlib.contextmanager
def control_plane(config):
    """Only the operator evicts there, and only the tests allocate."""
    controllers = "*,-device-taint-eviction-controller"
    with fixtures.running(config, controllers=controllers, without=("kube-scheduler",)) as cluster:
        operator_process.install_repair(cluster)
        cluster.apply(MANIFESTS / "components/operator-attaching/rbac.yaml")
        path = "/apis/rbac.authorization.k8s.io/v1/clusterroles/dragoman-operator-attaching"
        role = json.dumps(cluster.api("GET", path))
        cluster.api("PUT", path, json.loads(role.replace("fabric.example.com", DRIVER)))
        yield cluster


def watch_of(plural):
    return lambda call: call.watch and call.path.endswith(f"/{plural}")


def list_of(plural):
    return lambda call: call.method == "GET" and not call.watch and call.path.endswith(f"/{plural}")


def is_eviction(call):
    return call.path.endswith("/eviction")


def error_event(code):
    status = {"kind": "Status", "code": code, "message": "by the fault proxy"}
    return json.dumps({"type": "ERROR", "object": status}).encode() + b"\n"


class FaultyOperator(EvictionHarness):
    """Its pool has the devices dev-0 to dev-19."""

    def __init__(self, cluster, folder):
        super().__init__(cluster, folder)
        self.proxy = FaultProxy(self.kubeconfig(), folder)
        self._stack = contextlib.ExitStack()
        self._stack.callback(self.proxy.close)
        self._stack.enter_context(ending_pods_without_grace(cluster))
        self.process = None
        #: Ends the waiting of :meth:`hold`.
        self.released = threading.Event()
        self.slice("s", *({"name": f"dev-{number}"} for number in range(20)))

    def start(self, *flags, wait=True, **options):
        flags = "--mode=evict", "--no-leader-election", "--pool-share=1", *flags
        self.process = self._stack.enter_context(
            self.operator(*flags, account=self.proxy.kubeconfig, **options)
        )
        if wait:
            self.process.wait_for("caches synced", timeout=LONG)

    def silence(self, plural, then=lambda line: line):
        """The next watch stays open, and delivers nothing until the returned event is set."""
        released = threading.Event()
        self._stack.callback(released.set)
        self.proxy.add(
            watch_of(plural), times=1, rewrite=lambda line: released.wait() and then(line)
        )
        return released

    def hold(self, match, **then):
        """These requests hang until ``released`` is set."""
        return self.proxy.add(match, act=lambda _: self.released.wait(5 * LONG), **then)

    def neighbour(self):
        """Another namespace, with a pool of its own."""
        return self._stack.enter_context(
            contextlib.closing(EvictionHarness(self.cluster, self.folder))
        )

    def attachments(self, state):
        return scraped(self.process)[f"attachments/{DRIVER}/{state}"]

    def calls(self, match):
        return list(filter(match, list(self.proxy.calls)))

    def drain(self, device, **spec):
        devices = [{"driver": DRIVER, "pool": self.name, "device": device}]
        body = {
            **KIND,
            "metadata": {"name": f"{self.name}-{device}"},
            "spec": {"devices": devices, **spec},
        }
        self.cluster.api("POST", PATH, body)

    def status(self, device):
        return self.cluster.api("GET", f"{PATH}/{self.name}-{device}").get("status", {})

    def wait_status(self, device, text):
        def probe():
            status = self.status(device)
            assert text in str(status), status
            return status

        return wait_for(f"the drain of {device} says {text!r}", probe, LONG)

    def wait_evicted(self, pod):
        wait_for(f"{pod} is evicted", lambda: pod not in self.remaining(), LONG)

    def reported_phases(self):
        writes = self.calls(lambda call: call.write and call.path.startswith(f"{PATH}/"))
        return [call.sent["status"]["phase"] for call in writes if call.method == "PATCH"]

    def delete_claim(self, name, *users):
        for pod in users:
            self.cluster.api("DELETE", f"{self._pods}/{pod}")
        self.cluster.api("DELETE", f"{self._claims}/{name}")
        path = f"{self._claims}/{name}"
        wait_for("the claim is gone", lambda: self.cluster.client.call("GET", path).code == 404)

    def close(self):
        self.released.set()
        self._stack.close()
        self.cluster.api("DELETE", PATH)
        super().close()
        assert not self.process.events("unexpected error")
