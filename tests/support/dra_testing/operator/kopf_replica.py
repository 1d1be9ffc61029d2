"""Runs a file of kopf handlers in a process: under plain kopf, or beside the operator."""

import contextlib
import json
import re
import sys

from dra_testing.objects import builders
from dra_testing.operator import operator_process
from dra_testing.operator.faulty_operator import LONG
from dra_testing.operator.operator_process import NAMESPACE, EvictionHarness
from dra_testing.programs.program import Program
from testcluster import fixtures
from testcluster.polling import wait_for
from testcluster.repository import REPOSITORY

PAGE = (REPOSITORY / "docs/build/kopf-advanced.md").read_text()
README = (REPOSITORY / "README.md").read_text()
HANDLER = re.search(r"```python\n(# my_handlers.py\n.*?)```", README, re.DOTALL)[1]
LEASE = f"/apis/coordination.k8s.io/v1/namespaces/{NAMESPACE}/leases/dragoman-operator"
KOPF_RUN = sys.executable, "-m", "kopf", "run"
EMBEDDED = "-A", "-m", "dra_operator.embedded"
#: The name of the file follows each command.
WAYS = {
    "plain": (*KOPF_RUN, "-A"),
    "embedded": (*KOPF_RUN, *EMBEDDED),
    "flag": (sys.executable, "-m", "dra_operator", "--handlers"),
}


@contextlib.contextmanager
def running_cluster(config):
    controllers = "*,-device-taint-eviction-controller"
    with fixtures.running(config, controllers=controllers, without=("kube-scheduler",)) as cluster:
        operator_process.install(cluster)
        yield cluster


def settings(kubeconfig, **more):
    return {
        "KUBECONFIG": str(kubeconfig),
        "DRA_OPERATOR_MODE": "evict",
        "DRA_OPERATOR_LEASE_NAMESPACE": NAMESPACE,
        "PYTHONUNBUFFERED": "1",
        "PYTHONWARNINGS": "",  # kopf warns if it fails
        **more,
    }


class Replica(Program):
    """``get`` asks the address that ``probes`` names: the operator's, or kopf's ``--liveness``."""

    def __init__(
        self, harness, source, command=WAYS["embedded"], name="only", probes="operator", **variables
    ):
        file = harness.folder / f"{name}.py"
        file.write_text(source)
        self._reserve_port()
        arguments = [str(file)]
        environment = settings(harness.cluster.kubeconfig, DRA_OPERATOR_IDENTITY=name) | variables
        if probes == "kopf":
            arguments.append(f"--liveness=http://127.0.0.1:{self.port}/healthz")
        else:
            environment["DRA_OPERATOR_HTTP_ADDRESS"] = f"127.0.0.1:{self.port}"
        super().__init__(arguments, harness.folder / f"{name}.log", environment, command)

    def finish(self):
        super().finish()
        sys.stdout.write(self.text()[-4000:])  # pytest shows it if the test fails

    def text(self):
        return self._log.read_text()

    def count(self, text):
        return self.text().count(text)

    def wait_printed(self, text, times=1):
        wait_for(f"it prints {text!r}", lambda: self.count(text) >= times, LONG)

    def liveness(self):
        wait_for("it is alive", lambda: self.get("/healthz")[0] == 200, LONG)
        return json.loads(self.get("/healthz")[1])


class HandlersHarness(EvictionHarness):
    def create_claim(self, name):
        self.create(builders.claim(name, builders.request("r", "any")))
        return f"{self._claims}/{name}"

    def wait_labelled(self, claim):
        def team():
            return self.read_claim(claim)["metadata"]["labels"]["team"]

        assert wait_for(f"{claim} has its label", team, LONG) == self.name

    def lease_holder(self):
        return self.cluster.api("GET", LEASE)["spec"]["holderIdentity"]

    def close(self):
        """The handlers of the next test would see the claims, and wait for the Lease."""
        self.cluster.client.call("DELETE", LEASE)
        for claim in self.cluster.api("GET", self._claims)["items"]:
            path = f"{self._claims}/{claim['metadata']['name']}"
            self.cluster.api("PATCH", path, {"metadata": {"finalizers": None}})
            self.cluster.client.call("DELETE", path)
        super().close()
