"""The chart with a user's kopf handlers, and what its rights and policies let them do."""

import contextlib

import pytest
import yaml

from dra_core.errors import ApiForbidden, ApiInvalid
from dra_core.wire.reduced import CONFIRMED
from dra_operator.process import config
from dra_service.kube.client import MERGE, ApiClient
from dra_testing.objects import builders
from dra_testing.operator.kopf_replica import HANDLER, WAYS, HandlersHarness, Replica
from testcluster import helm
from testcluster.errors import ClusterError
from testcluster.fixtures import running
from testcluster.installation import NAMESPACE
from testcluster.polling import wait_for

pytestmark = pytest.mark.control_plane

RULES = "/apis/resource.k8s.io/v1/devicetaintrules"
PATCH_RULES = {
    "apiGroups": ["resource.k8s.io"],
    "resources": ["devicetaintrules"],
    "verbs": ["patch"],
}


def deployment(*flags, **operator):
    text = helm.run(
        None,
        "template",
        "dragoman",
        helm.CHART,
        helm.BUILT_IN_SETS,
        *flags,
        values={"operator": operator},
    )
    (found,) = (item for item in yaml.safe_load_all(text) if item and item["kind"] == "Deployment")
    return found["spec"]


def test_each_pod_has_the_file_as_it_was_saved_beside_the_other_values(tmp_path):
    source = '\ufeff# Größe {{ .Values }} $(HOME)\r\n"""\n---\n\t\\n"""\n\n'
    (tmp_path / "mine.py").write_bytes(source.encode())
    spec = deployment(
        f"--set-file=operator.handlers={tmp_path}/mine.py",
        extraArgs=["--pods-per-second=5"],
        podAnnotations={"a": "b"},
        extraVolumes=[{"name": "handlers", "emptyDir": {}}],
        extraVolumeMounts=[{"name": "handlers", "mountPath": "/handlers"}],
    )
    assert spec["strategy"]["rollingUpdate"] == {"maxSurge": 1, "maxUnavailable": 0}
    pod = spec["template"]
    assert pod["metadata"]["annotations"] == {"a": "b", "dragoman.internal/handlers": source}
    (container,) = pod["spec"]["containers"]
    settings = config.parse(container["args"])
    assert settings.pods_per_second == 5
    folders = [mount["mountPath"] for mount in container["volumeMounts"]]
    assert folders == ["/handlers", str(settings.handlers.parent)]
    assert pod["spec"]["volumes"][1]["downwardAPI"]["items"][0]["path"] == settings.handlers.name


@pytest.mark.parametrize(
    ("value", "message"),
    [("my_handlers.py", "use --set-file"), ("#" * 200_001, "the limit is 200000")],
    ids=["name", "size"],
)
def test_handlers_that_cannot_work_are_refused(value, message):
    with pytest.raises(ClusterError, match=message):
        deployment(handlers=value)


@pytest.fixture(scope="module")
def cluster(pytestconfig):
    with running(pytestconfig, without=("kube-scheduler",)) as made:
        helm.install(made, operator={"handlers": HANDLER, "extraRules": [PATCH_RULES]})
        yield made


@pytest.fixture
def harness(cluster, tmp_path):
    with contextlib.closing(HandlersHarness(cluster, tmp_path)) as made:
        yield made


def account(cluster):
    return cluster.service_account_kubeconfig(NAMESPACE, "dragoman-operator")


def create_rule(cluster, name, **metadata):
    rule = builders.taint_rule(name, {"driver": "a.example.com"}, builders.taint("a"), **metadata)
    cluster.api("POST", RULES, rule)


@pytest.mark.parametrize("name", ["by-a-person", "dragoman-own"])
def test_handlers_can_change_only_kopfs_annotations_of_a_rule(cluster, name):
    create_rule(cluster, name, annotations={"theirs": "x", "kopf.zalando.org/old": "x"})
    client = ApiClient.connect(account(cluster))

    def refusal(spec=None, **metadata):
        patch = {"metadata": metadata, "spec": spec or {}}
        try:
            client.request("PATCH", f"{RULES}/{name}", {"dryRun": "All"}, patch, content=MERGE)
        except (ApiForbidden, ApiInvalid) as error:
            return str(error)
        return ""

    finalizers = ["kopf.zalando.org/KopfFinalizerMarker"]
    wait_for("the policy", lambda: "would go on evicting" in refusal(finalizers=finalizers))
    assert not refusal(annotations={"kopf.zalando.org/new": "x", "kopf.zalando.org/old": None})
    owner = {"apiVersion": "v1", "kind": "Node", "name": "gone", "uid": "gone"}
    for change in (
        {"annotations": {CONFIRMED: "true"}},
        {"annotations": {"theirs": "y"}},
        {"annotations": None},
        {"labels": {"a": "b"}},
        {"ownerReferences": [owner]},
        {"spec": {"taint": {"effect": "None"}}},
    ):
        assert "may change nothing of a rule but" in refusal(**change), change


FOR_RULES = """
@kopf.on.create("resourceclaims")
def has_a_result(body, **_):
    kopf.info(body, reason="Seen", message="seen")
    return {"seen": True}

@kopf.on.create("devicetaintrules")
def created(name, logger, **_):
    logger.info(f"new rule {name}")

@kopf.on.delete("devicetaintrules", labels={"never": "set"})
def deleted(**_): ...
"""


def test_the_rights_are_enough_for_claims_and_rules(cluster, harness):
    variables = {"KUBECONFIG": str(account(cluster)), "DRA_OPERATOR_LEASE_NAMESPACE": NAMESPACE}
    with Replica(harness, HANDLER + FOR_RULES, WAYS["flag"], **variables) as replica:
        harness.create_claim("c")
        create_rule(cluster, "broken")
        harness.wait_labelled("c")
        replica.wait_printed("Handler 'has_a_result' succeeded")
        events = f"/api/v1/namespaces/{harness.name}/events"
        wait_for("its Event", lambda: cluster.api("GET", events)["items"])
        wait_for(
            "kopf's annotation",
            lambda: cluster.api("GET", f"{RULES}/broken")["metadata"]["annotations"],
        )
        assert replica.stop() == 0
    assert len(replica.events("new rule broken")) == 1
    (warning,) = replica.events("handler needs a finalizer on DeviceTaintRules")
    assert warning["handler"] == "deleted"
    assert not replica.count("orbidden")
