"""A user's kopf handlers do beside the operator what they do under plain kopf."""

import contextlib
import json
import re
import subprocess
import sys

import pytest

from dra_testing.api.fault_proxy import FaultProxy, administrator
from dra_testing.operator.faulty_operator import LONG
from dra_testing.operator.kopf_replica import (
    EMBEDDED,
    HANDLER,
    KOPF_RUN,
    WAYS,
    HandlersHarness,
    Replica,
    settings,
)
from dra_testing.programs.program import plain_environment
from testcluster.polling import wait_for

pytestmark = [pytest.mark.control_plane, pytest.mark.any_cluster]


def test_the_handler_of_the_page_runs_beside_the_operator(harness):
    harness.pod_with("dev-0", "train")
    with Replica(harness, HANDLER, probes="kopf") as replica:
        harness.wait_labelled("train")
        harness.rule("r")
        wait_for("the pod is evicted", lambda: not harness.remaining(), LONG)
        checks = replica.liveness()["dra-operator"]
        assert checks.keys() == {"MainLoopRunning", "WatchesHealthy", "HandlersRunning"}
        assert replica.stop() == 0
        assert replica.count(f"[{harness.name}/train] new claim") == 1
        assert not replica.count("Traceback")
    assert not harness.lease_holder()


EACH_KIND = """
import os
import kopf
from kubernetes import client

CLAIMS = "resource.k8s.io", "v1", "resourceclaims"

def say(text):
    os.write(1, f"<{text}>\\n".encode())

@kopf.on.startup()
def started(memo, **_):
    memo.word = "memo"
    say("startup")

@kopf.index(*CLAIMS)
def by_name(name, **_):
    return {name: "indexed"}

@kopf.on.resume(*CLAIMS)
def resumed(name, **_):
    say(f"resume {name}")

@kopf.on.create(*CLAIMS)
def created(name, namespace, by_name, memo, retry, **_):
    if not retry:
        raise kopf.TemporaryError("once more", delay=0.1)
    note = {"metadata": {"name": name}}
    kopf.adopt(note)
    made = client.CoreV1Api().create_namespaced_config_map(namespace, note)
    say(f"create {name} {list(by_name[name])} {memo.word} {made.metadata.owner_references[0].kind}")

@kopf.on.update(*CLAIMS)
async def updated(name, **_):
    @kopf.subhandler(id="part")
    def part(**_):
        say(f"update {name}")

@kopf.on.field(*CLAIMS, field="metadata.labels.a")
def changed(old, new, **_):
    say(f"field {old} {new}")

@kopf.timer(*CLAIMS, interval=3600, labels={"a": "b"})
def timed(name, **_):
    say(f"timer {name}")

@kopf.daemon(*CLAIMS, labels={"a": "b"}, cancellation_polling=0.2)
def running(name, stopped, **_):
    say(f"daemon {name}")
    stopped.wait()
    say("daemon stopped")

@kopf.on.delete(*CLAIMS)
def deleted(name, **_):
    say(f"delete {name}")

@kopf.on.event("pods", when=lambda name, **_: name == "without-devices")
def seen(type, **_):
    if type == "ADDED":
        say("event")

@kopf.on.cleanup()
def cleaned(**_):
    say("cleanup")
"""


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize("way", ["flag", "embedded", "plain"])
def test_each_kind_of_handler_has_the_meaning_that_kopf_gives_it(harness, way):
    api = harness.cluster.api
    known = harness.create_claim("known")
    handled = json.dumps({"spec": api("GET", known)["spec"]})
    annotations = {"kopf.zalando.org/last-handled-configuration": handled}
    api("PATCH", known, {"metadata": {"annotations": annotations}})
    with Replica(harness, EACH_KIND, WAYS[way]) as replica:
        replica.wait_printed("<resume known>")
        path = harness.create_claim("c")

        def stored():
            return api("GET", path)["metadata"]["annotations"].keys()

        wait_for("kopf has handled it", lambda: stored() == annotations.keys(), LONG)
        api("PATCH", path, {"metadata": {"labels": {"a": "b"}}})
        for kind in ("update", "field", "timer", "daemon"):
            replica.wait_printed(f"<{kind} ")
        wait_for("kopf has handled it", lambda: stored() == annotations.keys(), LONG)
        api("DELETE", path)
        replica.wait_printed("<delete c>")
        spec = {"containers": [{"name": "c", "image": "none"}]}
        pods = f"/api/v1/namespaces/{harness.name}/pods"
        api("POST", pods, {"metadata": {"name": "without-devices"}, "spec": spec})
        replica.wait_printed("<event>")
        assert replica.stop() == 0
    assert set(re.findall("^<(.*)>$", replica.text(), re.MULTILINE)) == {
        "startup",
        "resume known",
        "create c ['indexed'] memo ResourceClaim",
        "update c",
        "field None b",
        "timer c",
        "daemon c",
        "daemon stopped",
        "delete c",
        "event",
        "cleanup",
    }
    assert replica.count("<create") == 1
    assert not replica.count("Unclosed")


OWN_ACTIVITIES = """
@kopf.on.login()
def own_login(**kwargs):
    print("own login")
    return kopf.login_with_kubeconfig(**kwargs)

@kopf.on.probe()
def answer(**_):
    return 42

async def review_one(webhook):
    resource = {"group": "resource.k8s.io", "version": "v1", "resource": "resourceclaims"}
    request = {"uid": "u", "operation": "CREATE", "resource": resource, "userInfo": {}}
    review = await webhook({"request": request | {"object": {"metadata": {"name": "c"}}}})
    print("reviewed", review["response"]["warnings"])
    yield {}
    await __import__("asyncio").Event().wait()

@kopf.on.startup()
def serve(settings, **_):
    settings.admission.server = review_one

@kopf.on.validate("resourceclaims")
def validated(warnings, **_):
    warnings.append("validate")

@kopf.on.mutate("resourceclaims")
def mutated(warnings, **_):
    warnings.append("mutate")
"""


@pytest.mark.slow
@pytest.mark.parametrize("way", ["embedded", "plain"])
def test_so_have_logins_probes_and_admission_handlers(harness, way):
    with Replica(harness, HANDLER + OWN_ACTIVITIES, WAYS[way], probes="kopf") as replica:
        replica.wait_printed("reviewed ['validate', 'mutate']")
        assert replica.liveness()["answer"] == 42
        assert replica.stop() == 0
    assert replica.count("own login") == 1
    assert not replica.count("Unclosed")


@pytest.mark.slow
def test_the_client_reaches_the_operators_cluster_and_verbose_shows_only_its_requests(harness):
    ours = str(harness.cluster.kubeconfig)
    command = *WAYS["embedded"], "--verbose"
    with contextlib.closing(FaultProxy(administrator(harness.cluster), harness.folder)) as other:
        other.add(lambda _: True, status=403)
        shell = {"KUBECONFIG": str(other.kubeconfig), "DRA_OPERATOR_KUBECONFIG": ours}
        with Replica(harness, EACH_KIND, command, **shell) as replica:
            harness.create_claim("c")
            replica.wait_printed("<create c")
    assert replica.count(f"POST /api/v1/namespaces/{harness.name}/configmaps") == 1
    assert not replica.count("/leases")


@pytest.mark.slow
def test_the_flags_of_the_operator_apply_to_its_handlers(harness):
    harness.create_claim("inside")
    with contextlib.closing(HandlersHarness(harness.cluster, harness.folder)) as other:
        other.create_claim("outside")
        command = *WAYS["flag"][:-1], f"--namespace={harness.name}", "--handlers"
        with Replica(harness, "\ufeff" + HANDLER.replace("\n", "\r\n"), command) as replica:
            harness.wait_labelled("inside")
            assert replica.stop() == 0
    assert replica.events("new claim inside")[0]["object"]["namespace"] == harness.name
    assert not replica.count("outside")
    assert not [record for record in replica.records() if record.get("raw")]


def run(folder, command, source="", **environment):
    (folder / "mine.py").write_text(source)
    return subprocess.run(
        command,
        cwd=folder,
        env=plain_environment(environment),
        capture_output=True,
        text=True,
        timeout=5 * LONG,
        check=False,
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "message"),
    [
        ((*KOPF_RUN, "-n", "a", *EMBEDDED[1:]), "set DRA_OPERATOR_NAMESPACE"),
        (("env", "DRA_OPERATOR_MODE=all", *KOPF_RUN, *EMBEDDED), "'all' is not one of"),
        (("env", "DRA_OPERATOR_HANDLERS=mine.py", *KOPF_RUN, *EMBEDDED), "is for dra-operator"),
        ((*WAYS["flag"], "mine.py"), "mine.py cannot be loaded: SyntaxError"),
        ((*WAYS["flag"], "other.py"), "other.py is not a file"),
    ],
    ids=["namespace", "setting", "two ways", "broken file", "no file"],
)
def test_a_wrong_setting_ends_with_a_message(cluster, tmp_path, command, message):
    done = run(tmp_path, command, "def (", **settings(cluster.kubeconfig))
    assert (done.returncode, "Traceback" in done.stderr) == (2, False), done.stderr
    assert message in done.stderr.splitlines()[-1]


HOW = "kopf run -A -m dra_operator.embedded my_handlers.py"
MAIN = "from dra_operator.app import main\nraise SystemExit(main([]))\n"
OWN_KOPF = """
import threading
threading.Thread(target=lambda: kopf.run(clusterwide=True), daemon=True).start()
"""
IN_REGISTRY = """
import kopf
from dra_operator.handlers import REGISTRY
@kopf.on.event("resourceclaims", registry=REGISTRY)
def mine(name, **_):
    print("new claim", name)
"""


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["imports handlers", "own kopf", "our registry"])
def test_a_program_with_handlers_may_call_main(harness, kind):
    sources = {"imports handlers": HANDLER, "own kopf": HANDLER + OWN_KOPF}
    harness.pod_with("dev-0", "train")
    with Replica(harness, sources.get(kind, IN_REGISTRY) + MAIN, (sys.executable,)) as replica:
        if kind == "own kopf":
            harness.wait_labelled("train")
        if kind == "our registry":
            replica.wait_printed("new claim train")
        harness.rule("r")
        wait_for("the pod is evicted", lambda: not harness.remaining(), LONG)
        assert replica.stop() == 0
    assert replica.count(HOW) == 1


PATCHES_PODS = """
import kopf
from dra_operator.handlers import REGISTRY
@kopf.on.event("pods", registry=REGISTRY)
def mine(patch, **_):
    patch.metadata.labels["not a valid key"] = "yes"
"""


@pytest.mark.slow
def test_a_refused_write_of_a_handler_in_our_registry_holds_up_no_event(harness):
    harness.pod_with("dev-0", "train")
    with Replica(harness, PATCHES_PODS + MAIN, (sys.executable,)) as replica:
        replica.wait_printed("write of a kopf handler refused")
        harness.rule("r")
        wait_for(
            "the rule is done", lambda: harness.condition("r").get("reason") == "Completed", LONG
        )


@pytest.mark.slow
def test_another_module_of_the_operator_gets_a_warning(harness):
    harness.create_claim("c")
    with Replica(harness, HANDLER, (*KOPF_RUN, "-A", "-m", "dra_operator.handlers")) as replica:
        harness.wait_labelled("c")
    assert replica.count("dra_operator.handlers does not start the operator") == 1


USERS_TESTS = f"""
import os, threading, time
import pytest
from kopf.testing import KopfRunner
from kubernetes import client, config

CLAIM = dict(apiVersion="resource.k8s.io/v1", kind="ResourceClaim", metadata=dict(name="c"))
REQUEST = dict(name="r", exactly=dict(deviceClassName="any"))

def wait_handled(sandbox):
    sandbox.apply(CLAIM | dict(spec=dict(devices=dict(requests=[REQUEST]))))
    sandbox.wait("a label", lambda: sandbox.objects("resourceclaims")[0]["metadata"].get("labels"))

def runs_operator():
    return any(thread.name == "operator" for thread in threading.enumerate())

@pytest.mark.parametrize("arguments", [{EMBEDDED}, ["-A"]])
def test_with_and_without(dra_sandbox, arguments):
    with KopfRunner(["run", *arguments, "handlers.py"]) as runner:
        wait_handled(dra_sandbox)
        assert runs_operator() is ("-m" in arguments)
        assert client.ResourceV1Api().read_namespaced_resource_claim("c", "default")
    assert runner.exit_code == 0
    assert not runs_operator()

def test_a_lost_lease_ends_the_runner_alone(dra_sandbox):
    with KopfRunner(["run", *{EMBEDDED}, "handlers.py"], reraise=False) as runner:
        wait_handled(dra_sandbox)
        taken = [dict(op="replace", path="/spec/holderIdentity", value="other")]
        client.CoordinationV1Api().patch_namespaced_lease("dragoman-operator", "default", taken)
        dra_sandbox.wait("the operator ends", lambda: not runs_operator())
    assert runner.exit_code == 1
    assert "the Lease is lost" in runner.output

def test_the_cluster_of_the_shell_is_restored():
    assert os.environ["KUBECONFIG"].endswith("/none")
    assert config.kube_config.KUBE_CONFIG_DEFAULT_LOCATION.endswith("/none")
"""


@pytest.mark.slow
def test_it_runs_in_kopfs_runner_for_tests_in_any_order(tmp_path):
    (tmp_path / "handlers.py").write_text(HANDLER)
    command = sys.executable, "-m", "pytest", "-q", "mine.py"
    done = run(tmp_path, command, USERS_TESTS, KUBECONFIG=str(tmp_path / "none"), PYTHONWARNINGS="")
    assert "4 passed" in done.stdout, done.stdout + done.stderr
