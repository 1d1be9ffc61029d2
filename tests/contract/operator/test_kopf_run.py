"""``kopf run`` with the operator and a user's handlers, and the ways that are refused."""

import contextlib
import json
import re
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from dra_testing import operator_harness
from dra_testing.driver_process import DriverProcess, plain_environment
from dra_testing.fault_proxy import FaultProxy, administrator
from dra_testing.operator_harness import NAMESPACE, EvictionHarness
from dra_testing.troubled_operator import LONG
from testcluster import fixtures
from testcluster.polling import wait_for

pytestmark = [pytest.mark.control_plane, pytest.mark.sandbox]

PAGE = (Path(__file__).parents[3] / "docs/build/kopf.md").read_text()
HANDLER = re.search(r"```python\n(# my_handlers.py\n.*?)```", PAGE, re.DOTALL)[1]
KOPF_RUN = sys.executable, "-m", "kopf", "run"
EMBEDDED = "-A", "-m", "dra_operator.embedded"
HOW = "kopf run -A -m dra_operator.embedded my_handlers.py"
LEASE = f"/apis/coordination.k8s.io/v1/namespaces/{NAMESPACE}/leases/dragoman-operator"
OTHER_KINDS = """
import kopf

CLAIMS = "resource.k8s.io", "v1", "resourceclaims"

@kopf.on.update(*CLAIMS)
def updated(name, **_):
    print("updated", name, flush=True)

@kopf.on.delete(*CLAIMS)
def deleted(name, **_):
    print("deleted", name, flush=True)

@kopf.on.event("pods")
def seen(name, **_):
    print("seen", name, flush=True)

@kopf.on.login()
def own_login(**kwargs):
    print("own login", flush=True)
    return kopf.login_with_kubeconfig(**kwargs)
"""


@pytest.fixture(scope="module")
def cluster(pytestconfig):
    controllers = "*,-device-taint-eviction-controller"
    with fixtures.running(pytestconfig, controllers=controllers, without=("kube-scheduler",)) as it:
        operator_harness.install(it)
        yield it


@pytest.fixture
def harness(cluster, tmp_path):
    with contextlib.closing(EvictionHarness(cluster, tmp_path)) as made:
        yield made


def settings(kubeconfig, **more):
    return {
        "KUBECONFIG": str(kubeconfig),
        "DRA_OPERATOR_MODE": "evict",
        "DRA_OPERATOR_LEASE_NAMESPACE": NAMESPACE,
        **more,
    }


class Replica(DriverProcess):
    def __init__(self, folder, name, source, kubeconfig, program=KOPF_RUN):
        (folder / "my_handlers.py").write_text(source)
        with socket.socket() as free:
            free.bind(("127.0.0.1", 0))
            self.port = free.getsockname()[1]
        liveness = f"--liveness=http://127.0.0.1:{self.port}/healthz"
        arguments = *EMBEDDED, liveness, str(folder / "my_handlers.py")
        environment = settings(kubeconfig, DRA_OPERATOR_IDENTITY=name)
        super().__init__(arguments, folder / f"{name}.log", environment, program)

    def count(self, text):
        return self._log.read_text().count(text)

    def liveness(self):
        wait_for("it answers --liveness", lambda: self.get("/healthz")[0] == 200, LONG)
        return json.loads(self.get("/healthz")[1])


def wait_labelled(harness, claim):
    def team():
        return harness.read_claim(claim)["metadata"]["labels"]["team"]

    assert wait_for(f"{claim} has its label", team, LONG) == harness.name


def create_claim(harness, name):
    spec = {"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": "any"}}]}}
    path = f"{operator_harness.GROUP}/namespaces/{harness.name}/resourceclaims"
    harness.cluster.api("POST", path, {"metadata": {"name": name}, "spec": spec})
    return f"{path}/{name}"


def test_the_handler_of_the_page_runs_beside_the_operator(harness):
    harness.pod_with("dev-0", "train")
    with Replica(harness.folder, "only", HANDLER, harness.cluster.kubeconfig) as replica:
        wait_labelled(harness, "train")
        harness.rule("r")
        wait_for("the pod is evicted", lambda: not harness.remaining(), LONG)
        assert replica.liveness()["dra-operator"].keys() == {"MainLoopRunning", "WatchesHealthy"}
        assert replica.stop() == 0
        assert replica.count(f"[{harness.name}/train] new claim") == 1
        assert not replica.count("Traceback")
    assert not harness.cluster.api("GET", LEASE)["spec"]["holderIdentity"]


@pytest.mark.variation
def test_of_two_replicas_one_handles_each_claim(harness):
    kubeconfig = harness.cluster.kubeconfig
    with Replica(harness.folder, "first", HANDLER, kubeconfig) as first:
        first.wait_for("became leader", timeout=LONG)
        with Replica(harness.folder, "second", HANDLER, kubeconfig) as second:
            second.wait_for("caches synced", timeout=LONG)
            assert "dra-operator" in second.liveness()
            create_claim(harness, "early")
            wait_labelled(harness, "early")
            assert first.stop() == 0
            create_claim(harness, "late")
            wait_labelled(harness, "late")
            assert second.stop() == 0
    seen = [[it.count(f"new claim {name}") for name in ("early", "late")] for it in (first, second)]
    assert seen == [[1, 0], [0, 1]]


@pytest.mark.variation
def test_handlers_have_the_meaning_that_kopf_gives_them(harness):
    api = harness.cluster.api
    with Replica(harness.folder, "only", OTHER_KINDS, harness.cluster.kubeconfig) as replica:
        path = create_claim(harness, "c")
        wait_for("kopf knows it", lambda: api("GET", path)["metadata"]["annotations"], LONG)
        api("PATCH", path, {"metadata": {"labels": {"a": "b"}}})
        wait_for("on.update runs", lambda: replica.count("updated c"), LONG)
        api("DELETE", path)
        wait_for("it is gone", lambda: harness.cluster.client.call("GET", path).code == 404, LONG)
        spec = {"containers": [{"name": "c", "image": "none"}]}
        pods = f"/api/v1/namespaces/{harness.name}/pods"
        api("POST", pods, {"metadata": {"name": "without-devices"}, "spec": spec})
        wait_for("on.event runs", lambda: replica.count("seen without-devices"), LONG)
        assert replica.stop() == 0
    assert [replica.count(it) for it in ("updated c", "deleted c", "own login")] == [1, 1, 1]
    assert not replica.count("Unclosed")


@pytest.mark.variation
def test_a_replica_that_loses_the_lease_ends(harness):
    with Replica(harness.folder, "only", HANDLER, harness.cluster.kubeconfig) as replica:
        create_claim(harness, "c")
        wait_labelled(harness, "c")
        harness.cluster.api("PATCH", LEASE, {"spec": {"holderIdentity": "other"}})
        assert replica.process.wait(LONG) == 1
    harness.cluster.api("DELETE", LEASE)
    assert replica.count("Error: dra-operator: the Lease is lost") == 1
    assert not replica.count("Traceback")


@pytest.mark.variation
def test_liveness_fails_with_the_operator(harness):
    impatient = "from dra_operator.cache import watches\nwatches.LIMIT = 1.0\n"
    with contextlib.closing(FaultProxy(administrator(harness.cluster), harness.folder)) as proxy:
        proxy.add(lambda _: True, status=401)
        with Replica(harness.folder, "only", impatient, proxy.kubeconfig) as replica:
            wait_for("it fails", lambda: replica.get("/healthz")[0] == 500, LONG)
            assert replica.count("WatchesHealthy: no resource can be watched")


def run(folder, command, source="", **environment):
    (folder / "mine.py").write_text(source)
    return subprocess.run(
        command,
        cwd=folder,
        env=plain_environment(environment | {"PYTHONWARNINGS": ""}),  # kopf warns if it fails
        capture_output=True,
        text=True,
        timeout=LONG,
        check=False,
    )


PLAIN = "import kopf\n@kopf.on.create('pods')\ndef mine(**_): ...\n"
IN_REGISTRY = """
import kopf
from dra_operator.handlers import REGISTRY
@kopf.on.{}('pods', registry=REGISTRY)
def mine(**_): ...
"""
MAIN = "from dra_operator.app import main\nraise SystemExit(main([]))\n"


@pytest.mark.variation
@pytest.mark.parametrize(
    ("command", "source", "message"),
    [
        ((*KOPF_RUN, "-A", "-m", "dra_operator.handlers"), "", HOW),
        ((*KOPF_RUN, "-A", "-m", "dra_operator", "mine.py"), PLAIN, HOW),
        ((sys.executable, "mine.py"), PLAIN + MAIN, HOW),
        ((sys.executable, "mine.py"), IN_REGISTRY.format("delete") + MAIN, HOW),
        ((*KOPF_RUN, *EMBEDDED, "mine.py"), IN_REGISTRY.format("event"), "remove registry="),
        ((*KOPF_RUN, "-n", "a", *EMBEDDED[1:]), "", "set DRA_OPERATOR_NAMESPACE"),
        (("env", "DRA_OPERATOR_MODE=all", *KOPF_RUN, *EMBEDDED), "", "'all' is not one of"),
    ],
    ids=["handlers", "package", "main", "registry", "embedded registry", "namespace", "setting"],
)
def test_a_way_that_would_not_work_ends_with_a_message(cluster, tmp_path, command, source, message):
    done = run(tmp_path, command, source, **settings(cluster.kubeconfig))
    assert (done.returncode, "Traceback" in done.stderr) == (2, False), done.stderr
    assert message in done.stderr.splitlines()[-1]


@pytest.mark.variation
def test_an_import_alone_is_reported(cluster, tmp_path):
    (tmp_path / "mine.py").write_text("import dra_operator.handlers")
    arguments = "-A", str(tmp_path / "mine.py")
    with DriverProcess(arguments, tmp_path / "log", settings(cluster.kubeconfig), KOPF_RUN):
        wait_for("it names the way", lambda: HOW in (tmp_path / "log").read_text(), LONG)


WITH_KOPF_RUNNER = f"""
import os, sys, time
from kopf.testing import KopfRunner
with KopfRunner(["run", *{EMBEDDED}, sys.argv[-1]]) as runner:
    while not os.path.exists(sys.argv[-1] + ".end"):
        time.sleep(0.1)
sys.exit(runner.exit_code)
"""


@pytest.mark.variation
def test_it_runs_in_kopfs_runner_for_tests(harness):
    harness.pod_with("dev-0", "train")
    harness.rule("r")
    program = sys.executable, "-c", WITH_KOPF_RUNNER
    with Replica(harness.folder, "only", HANDLER, harness.cluster.kubeconfig, program) as replica:
        wait_labelled(harness, "train")
        wait_for("the pod is evicted", lambda: not harness.remaining(), LONG)
        (harness.folder / "my_handlers.py.end").touch()
        assert replica.process.wait(LONG) == 0
    assert not harness.cluster.api("GET", LEASE)["spec"]["holderIdentity"]
