"""Eviction continues while a kopf handler cannot list or watch its resource."""

import contextlib

import pytest

from dra_testing.api.fault_proxy import FaultProxy, administrator
from dra_testing.objects import builders
from dra_testing.objects.large_objects import compact
from dra_testing.operator.faulty_operator import LONG
from dra_testing.operator.kopf_replica import (
    HANDLER,
    KOPF_RUN,
    WAYS,
    HandlersHarness,
    Replica,
)
from dra_testing.operator.operator_process import USER
from dra_testing.programs.metric_values import scraped
from testcluster.polling import wait_for

pytestmark = pytest.mark.control_plane

CANNOT_WATCH, UNAVAILABLE = "handlers cannot watch a resource", "API is unavailable to handlers"
#: kopf then gives up after two attempts, and not after a minute.
IMPATIENT = """
@kopf.on.startup()
def configure(settings, **_):
    settings.networking.error_backoffs = [0.1]
"""
LOGIN = """
@kopf.on.login()
def log_in(**arguments):
    return kopf.login_with_kubeconfig(**arguments)
"""
WATCHING = """
import kopf

@kopf.on.event("resourceclaims")
@kopf.on.event("deployments")
def report(resource, namespace, **_):
    # One write, or a log line of the operator could come before the newline.
    print(f"saw {resource.plural} in {namespace}.\\n", end="")
"""
INDEXING = """
import kopf

@kopf.index(RESOURCE)
def deployments(namespace, name, **_):
    return {namespace: name}

@kopf.on.event("resourceclaims")
def report(namespace, deployments, **_):
    print(f"indexed in {namespace}: {list(deployments.get(namespace, ()))}")
"""
each_way = pytest.mark.parametrize(
    ("way", "login"), [("flag", ""), ("embedded", LOGIN)], ids=["flag", "own-login"]
)


@pytest.fixture
def harness(cluster, tmp_path):
    with contextlib.closing(HandlersHarness(cluster, tmp_path)) as made:
        labels = {"app": "a"}
        pod = {
            "metadata": {"labels": labels},
            "spec": {"containers": [{"name": "c", "image": "none"}]},
        }
        spec = {"replicas": 0, "selector": {"matchLabels": labels}, "template": pod}
        path = f"/apis/apps/v1/namespaces/{made.name}/deployments"
        cluster.api("POST", path, {"metadata": {"name": "a"}, "spec": spec})
        yield made


@pytest.fixture
def proxy(cluster, tmp_path):
    with contextlib.closing(FaultProxy(administrator(cluster), tmp_path)) as made:
        yield made


@contextlib.contextmanager
def existing(cluster, path, name, **fields):
    cluster.api("POST", path, {"metadata": {"name": name}, **fields})
    try:
        yield
    finally:
        cluster.api("DELETE", f"{path}/{name}")


def wait_unwatched(replica, *resources):
    """Waits until the metric names exactly these resources."""

    def is_reported():
        found = scraped(replica, "dra_operator_handlers_")
        failing = {name for name in found if name.startswith("unwatched/") and found[name]}
        assert failing == {f"unwatched/{name}" for name in resources}
        return True

    wait_for("the metric names the resources", is_reported, LONG)


def wait_until_the_rest_works(harness, replica):
    harness.pod_with("dev-0", "victim")
    harness.rule("broken")
    wait_for("the pod is evicted", lambda: not harness.remaining(), LONG)
    replica.wait_printed(f"saw resourceclaims in {harness.name}.")


@each_way
def test_a_handler_starts_once_its_permission_is_granted(cluster, harness, way, login):
    rbac = "/apis/rbac.authorization.k8s.io/v1"
    rule = {"apiGroups": ["apps"], "resources": ["deployments"], "verbs": ["list", "watch"]}
    binding = {
        "roleRef": {"kind": "ClusterRole", "name": "more"},
        "subjects": [{"kind": "User", "name": USER}],
    }
    source = WATCHING + IMPATIENT + login
    with Replica(harness, source, WAYS[way], KUBECONFIG=str(harness.kubeconfig())) as replica:
        replica.wait_printed("Not enough permissions to watch for resources")
        wait_until_the_rest_works(harness, replica)
        wait_unwatched(replica, "deployments.apps")
        with (
            existing(cluster, f"{rbac}/clusterroles", "more", rules=[rule]),
            existing(cluster, f"{rbac}/clusterrolebindings", "more", **binding),
        ):
            replica.wait_printed(f"saw deployments in {harness.name}.")
            wait_unwatched(replica)
            assert replica.stop(LONG) == 0
    assert [it["resource"] for it in replica.events(CANNOT_WATCH)] == ["deployments.v1.apps"]


def test_handlers_run_while_an_aggregated_api_is_down(cluster, harness):
    spec = {"group": "metrics.k8s.io", "version": "v1beta1"}
    spec |= {"groupPriorityMinimum": 100, "versionPriority": 100}
    spec["service"] = {"name": "absent", "namespace": "kube-system"}
    name = "v1beta1.metrics.k8s.io"
    with existing(cluster, "/apis/apiregistration.k8s.io/v1/apiservices", name, spec=spec):
        wait_for(
            "it is down",
            lambda: cluster.client.call("GET", "/apis/metrics.k8s.io/v1beta1").code == 503,
        )
        with Replica(harness, WATCHING, WAYS["flag"]) as replica:
            wait_until_the_rest_works(harness, replica)
            wait_unwatched(replica)
            assert replica.stop(LONG) == 0
    assert [it["api"] for it in replica.events(UNAVAILABLE)] == [name]


@pytest.mark.any_cluster
@pytest.mark.slow
@each_way
def test_a_handler_starts_once_its_api_returns(harness, proxy, way, login):
    down = proxy.add(lambda call: call.path.startswith("/apis/apps/"), status=503)
    with Replica(
        harness, WATCHING + IMPATIENT + login, WAYS[way], KUBECONFIG=str(proxy.kubeconfig)
    ) as replica:
        wait_until_the_rest_works(harness, replica)
        wait_for("it asks again", lambda: down.used > 1, LONG)
        wait_unwatched(replica, "deployments")
        proxy.clear()
        wait_unwatched(replica)
        replica.wait_printed(f"saw deployments in {harness.name}.")
        assert replica.stop(LONG) == 0
    assert [it["api"] for it in replica.events(UNAVAILABLE)] == ["v1.apps"]


@pytest.mark.any_cluster
@pytest.mark.slow
@pytest.mark.parametrize("resource", ["deployments", "deployments.apps"])
def test_handlers_wait_for_the_api_of_an_index_and_for_no_other(harness, proxy, resource):
    is_down = True
    down = proxy.add(lambda call: is_down and call.path == "/apis/apps/v1", status=503)
    unrelated = proxy.add(lambda call: call.path == "/apis/events.k8s.io/v1", status=503)
    harness.pod_with("dev-0", "victim")
    source = INDEXING.replace("RESOURCE", repr(resource))
    with Replica(harness, source, KUBECONFIG=str(proxy.kubeconfig)) as replica:
        harness.rule("broken")
        wait_for("the pod is evicted", lambda: not harness.remaining(), LONG)
        wait_for("it asks again", lambda: down.used > 1, LONG)
        assert not replica.count("indexed in")
        wait_unwatched(replica, resource)
        is_down = False
        wait_unwatched(replica)
        replica.wait_printed(f"indexed in {harness.name}: ['a']")
        assert replica.stop(LONG) == 0
    assert not replica.count(f"indexed in {harness.name}: []")
    assert unrelated.used


@pytest.mark.any_cluster
@pytest.mark.slow
@pytest.mark.parametrize(
    ("verb", "status"), [("list", 403), ("watch", 403), ("list", 503), ("watch", 404)]
)
def test_a_watch_that_kopf_gives_up_is_started_again(harness, proxy, verb, status):
    proxy.add(
        lambda call: call.path.endswith("/deployments") and call.watch == (verb == "watch"),
        status=status,
    )
    with Replica(harness, WATCHING + IMPATIENT, KUBECONFIG=str(proxy.kubeconfig)) as replica:
        replica.wait_printed(CANNOT_WATCH if status == 404 else "#2/2 failed; escalating")
        wait_until_the_rest_works(harness, replica)
        wait_unwatched(replica, "deployments.apps")
        proxy.clear()
        wait_unwatched(replica)
        replica.wait_printed("handlers watch the resource again")
        replica.wait_printed(f"saw deployments in {harness.name}.")
        assert replica.stop(LONG) == 0
    assert len(replica.events(CANNOT_WATCH)) == 1


@pytest.mark.any_cluster
@pytest.mark.slow
def test_the_log_names_the_fix_while_kopf_still_retries(harness, proxy):
    refused = proxy.add(lambda call: call.path.endswith("/deployments"), status=403)
    source = WATCHING + IMPATIENT.replace("0.1", "600")
    with Replica(harness, source, KUBECONFIG=str(proxy.kubeconfig)) as replica:
        advice = replica.wait_for(CANNOT_WATCH, timeout=LONG)["advice"]
    assert '{apiGroups: ["apps"], resources: [deployments], verbs: [list, watch]}' in advice
    assert "operator.extraRules" in advice
    assert refused.used == 1


@pytest.mark.any_cluster
@pytest.mark.slow
def test_the_advice_has_patch_only_for_handlers_that_store_state(harness, proxy):
    handlers = {
        "configmaps": ("index", "list, watch"),
        "serviceaccounts": ("on.event", "list, watch"),
        "deployments": ("on.create", "list, watch, patch"),
        "replicasets": ("on.delete", "list, watch, patch"),
        "daemonsets": ("timer", "list, watch, patch"),
    }
    proxy.add(lambda call: call.path.endswith(tuple(handlers)), status=403)
    source = "import kopf\n"
    for plural, (kind, _) in handlers.items():
        source += f"@kopf.{kind}({plural!r})\ndef {plural}(**_): pass\n"
    with Replica(harness, source, KUBECONFIG=str(proxy.kubeconfig)) as replica:
        replica.wait_for(CANNOT_WATCH, len(handlers), LONG)
    for plural, (_, verbs) in handlers.items():
        assert replica.count(f"resources: [{plural}], verbs: [{verbs}]") == 1


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_watch_that_fails_in_one_namespace_counts_until_that_is_deleted(cluster, harness, proxy):
    proxy.add(lambda call: call.path.endswith("/closed/deployments"), status=403)
    command = *KOPF_RUN, "-n", harness.name, "-n", "closed", "-m", "dra_operator.embedded"
    variables = {"KUBECONFIG": str(proxy.kubeconfig), "DRA_OPERATOR_NAMESPACE": harness.name}
    with Replica(harness, WATCHING, command, **variables) as replica:
        with existing(cluster, "/api/v1/namespaces", "closed"):
            replica.wait_printed(f"saw deployments in {harness.name}.")
            replica.wait_printed(CANNOT_WATCH)
            wait_unwatched(replica, "deployments.apps")
        wait_unwatched(replica)


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_rejected_write_is_given_up_as_the_users_settings_say(harness, proxy):
    claim = harness.create_claim("refused")
    refused = proxy.add(lambda call: call.write and call.path == claim, status=403)
    with Replica(harness, HANDLER + IMPATIENT, KUBECONFIG=str(proxy.kubeconfig)) as replica:
        replica.wait_printed("escalating: PATCH")
        harness.create_claim("next")
        harness.wait_labelled("next")
        assert replica.stop(LONG) == 0
    assert refused.used == 2
    assert not replica.events(CANNOT_WATCH)


#: Parameters that an API server stores as they were sent.
ODD_PARAMETERS = {
    "invalid UTF-8": b'"caf\xe9"',
    "too deep to parse": b"[" * 9000 + b"]" * 9000,
    "too deep to copy": b"[" * 700 + b"]" * 700,
}


@pytest.mark.any_cluster
@pytest.mark.slow
@pytest.mark.parametrize("case", ODD_PARAMETERS)
def test_a_claim_that_kopf_cannot_read_stops_no_handler_and_no_eviction(harness, proxy, case):
    proxy.rewrite = lambda line: line.replace(b'"MARK"', ODD_PARAMETERS[case])
    odd = builders.claim("odd", builders.request("r", "any"))
    opaque = {"driver": "gpu.example.com", "parameters": {"note": "MARK"}}
    odd["spec"]["devices"]["config"] = [{"opaque": opaque}]
    harness.pod_with("dev-0", "victim")
    with Replica(harness, HANDLER, WAYS["flag"], KUBECONFIG=str(proxy.kubeconfig)) as replica:
        harness.create_claim("before")
        harness.wait_labelled("before")

        # With spaces in its parameters, an API server would refuse every patch of the claim.
        claims = f"/apis/resource.k8s.io/v1/namespaces/{harness.name}/resourceclaims"
        harness.cluster.client.ok("POST", claims, compact(odd))

        harness.create_claim("after")
        harness.wait_labelled("after")
        harness.rule("broken")
        wait_for("the pod is evicted", lambda: not harness.remaining(), LONG)
        assert replica.stop(LONG) == 0
