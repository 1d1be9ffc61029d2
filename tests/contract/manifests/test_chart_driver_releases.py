"""A driver's release with a publisher and an attacher: its objects, and their permissions."""

import itertools
import json

import pytest
import yaml

from dra_core.control.temporary_taints import NAME_PREFIXES
from dra_core.errors import ApiForbidden, ApiInvalid
from dra_operator.process import config
from dra_service.kube.client import ApiClient
from dra_testing.objects import builders
from dra_testing.programs import earlier_release
from testcluster import helm
from testcluster.errors import ClusterError
from testcluster.fixtures import running
from testcluster.installation import NAMESPACE
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

pytestmark = pytest.mark.go

GROUP = "/apis/resource.k8s.io/v1"
DISKS, CARDS = "disks.example.com", "cards.example.com"
PARTS = ("publisher", "attacher")
ON = {"enabled": True}
OFF = {"enabled": False}


def vendor(name=DISKS, **changes):
    values = {
        "driver": {"profile": "vendor", "name": name, "options": {"url": "http://array"}},
        "operator": OFF,
        "publisher": ON,
        "attacher": {"name": "vendor:Attacher"},
    }
    for key, change in changes.items():
        values[key] = values.get(key, {}) | change
    return values


def render(values, release="disks"):
    text = helm.run(None, "template", release, helm.CHART, values=values)
    items = yaml.load_all(text, yaml.CSafeLoader)
    return {(item["kind"], item["metadata"]["name"]): item for item in items if item}


def pod_of(found, part):
    return found["Deployment", f"disks-dragoman-{part}"]["spec"]["template"]["spec"]


def attacher_settings(values):
    return config.parse(pod_of(render(values), "attacher")["containers"][0]["args"])


def test_the_attacher_only_attaches_and_has_a_lease_of_its_own():
    settings = attacher_settings(vendor())
    assert settings.attach_only
    assert settings.attachers == {DISKS: "vendor:Attacher"}
    assert ("Lease", settings.lease_name) in render(vendor())


@pytest.mark.parametrize(
    ("options", "expected"),
    [(None, {"url": "http://array"}), ({"rate": 1000000}, {"rate": "1000000"}), ({}, {})],
    ids=["those of the driver", "its own", "none"],
)
def test_the_options_of_the_attacher(options, expected):
    settings = attacher_settings(vendor(attacher={"options": options}))
    assert settings.attacher_options.get(DISKS, {}) == expected


def test_the_publisher_is_that_of_the_overlay():
    overlay = yaml.safe_load(
        (MANIFESTS / "components/cluster-publisher/deployment.yaml").read_text()
    )
    values = {
        "driver": {"enabled": False, "profile": "ports", "name": "ports.example.com"},
        "publisher": ON,
        "fullnameOverride": "dragoman-cluster",
    }
    found = render(values)
    pod = found["Deployment", "dragoman-cluster-publisher"]["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    container["args"].remove("--driver-name=ports.example.com")
    container["image"] = "dragoman"
    assert pod == overlay["spec"]["template"]["spec"]
    assert ("DeviceClass", "ports.example.com") in found


@pytest.mark.parametrize("part", PARTS)
def test_credentials_reach_only_the_part_that_names_them(part):
    own = {
        "extraEnv": [{"name": "PASSWORD_FILE", "value": "/secret/password"}],
        "extraVolumes": [{"name": "array-login", "secret": {"secretName": "array-login"}}],
        "extraVolumeMounts": [{"name": "array-login", "mountPath": "/secret"}],
    }
    found = render(vendor(**{part: own}))
    pod = pod_of(found, part)
    assert pod["volumes"] == own["extraVolumes"]
    assert pod["containers"][0]["volumeMounts"] == own["extraVolumeMounts"]
    assert pod["containers"][0]["env"][-1:] == own["extraEnv"]
    holders = [name for (_, name), item in found.items() if "array-login" in json.dumps(item)]
    assert holders == [f"disks-dragoman-{part}"]


def test_neither_part_gets_the_host_paths_of_the_driver():
    volumes = [{"name": "dev", "hostPath": {"path": "/dev"}}]
    found = render(vendor(driver={"extraVolumes": volumes}))
    assert [part for part in PARTS if "volumes" in pod_of(found, part)] == []


@pytest.mark.parametrize("part", PARTS)
def test_the_default_priority_class_preempts_no_pod(part):
    found = render(vendor())
    name = pod_of(found, part)["priorityClassName"]
    assert found["PriorityClass", name]["preemptionPolicy"] == "Never"

    found = render(vendor(**{part: {"priorityClassName": ""}}))
    assert "priorityClassName" not in pod_of(found, part)
    assert ("PriorityClass", name) not in found


@pytest.mark.parametrize("part", PARTS)
def test_a_class_of_the_system_gets_its_quota(part):
    found = render(vendor(**{part: {"priorityClassName": "system-cluster-critical"}}))
    selector = found["ResourceQuota", f"disks-dragoman-{part}"]["spec"]["scopeSelector"]
    assert selector["matchExpressions"][0]["values"] == ["system-cluster-critical"]


def test_prometheus_finds_both_parts_and_gets_no_second_set_of_alerts():
    found = render(vendor(monitoring={"podMonitor": ON, "alerts": ON}))
    for part in PARTS:
        name = f"disks-dragoman-{part}"
        labels = found["Deployment", name]["spec"]["template"]["metadata"]["labels"]
        assert (
            found["PodMonitor", name]["spec"]["selector"]["matchLabels"].items() <= labels.items()
        )
    assert "PrometheusRule" not in {kind for kind, _ in found}


def test_no_name_is_in_two_releases():
    monitoring = {"podMonitor": ON}
    releases = [
        render({"driver": {"profile": "gpu"}, "monitoring": monitoring}, "dragoman"),
        render(vendor(DISKS, monitoring=monitoring), "disks"),
        render(vendor(CARDS, monitoring=monitoring), "cards"),
    ]
    for first, second in itertools.combinations(releases, 2):
        assert not first.keys() & second.keys()


def test_the_longest_release_name_gives_valid_labels():
    for (kind, name), item in render(vendor(), "d" * 53).items():
        for value in item["metadata"]["labels"].values():
            assert len(value) <= 63, (kind, name)
    for kind, name in render(vendor() | {"fullnameOverride": "d" * 70}):
        assert kind != "Deployment" or len(name) <= 63


def test_an_attacher_for_a_foreign_driver_installs_nothing_of_that_driver():
    values = {"driver": OFF | {"name": DISKS}, "operator": OFF, "attacher": {"name": "delay"}}
    kinds = {kind for kind, _ in render(values)}
    assert "Deployment" in kinds
    assert not kinds & {"DeviceClass", "DaemonSet", "CustomResourceDefinition"}


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"driver": OFF, "attacher": {"name": "delay"}}, "attacher.name is delay, but driver.name"),
        ({"driver": OFF | {"name": DISKS}, "publisher": ON}, "driver.profile is"),
        (
            vendor(operator=ON | {"attachers": {DISKS: {"name": "delay"}}}),
            f"both name an attacher for {DISKS}",
        ),
        (vendor(attacher={"enabled": True}), "'enabled' not allowed"),
    ],
    ids=["no driver", "no profile", "two attachers", "unknown value"],
)
def test_a_wrong_value_is_named(values, message):
    with pytest.raises(ClusterError, match=message):
        render(values)


@pytest.fixture(scope="module")
def cluster(pytestconfig):
    """Has two vendors' releases, and none of dragoman."""
    # The API server's own check of a claim's status would hide a fault of the policy.
    gates = "all,DRAResourceClaimGranularStatusAuthorization=false"
    without = ("kube-controller-manager", "kube-scheduler")
    with running(pytestconfig, gates=gates, without=without) as made:
        install(made, "disks", vendor(DISKS))
        install(made, "cards", vendor(CARDS))
        yield made


def install(cluster, release, values, *flags):
    return helm.install(cluster, *flags, release=release, built_in_sets=False, **values)


def account(cluster, part):
    return ApiClient.connect(
        cluster.service_account_kubeconfig(NAMESPACE, f"disks-dragoman-{part}")
    )


def tried(client, method, path, body=None, **options):
    try:
        client.request(method, f"{GROUP}/{path}", {"dryRun": "All"}, body, **options)
    except (ApiForbidden, ApiInvalid) as error:
        return str(error)
    return "allowed"


def rule(name="dragoman-hold-1", key="dragoman-attach-failed", effect="NoSchedule", **selector):
    selector = {"driver": DISKS, "pool": "array", "device": "disk-0"} | selector
    selector = {field: value for field, value in selector.items() if value}
    return builders.taint_rule(name, selector, {"key": key, "effect": effect})


@pytest.fixture(scope="module")
def attacher(cluster):
    client = account(cluster, "attacher")

    def is_in_force():
        return "denied request" in tried(client, "POST", "devicetaintrules", rule("other"))

    wait_for("the policy", is_in_force)
    return client


def tries_to_delete(cluster, client, body):
    cluster.api("POST", f"{GROUP}/devicetaintrules", body)
    path = f"devicetaintrules/{body['metadata']['name']}"
    answer = tried(client, "DELETE", path)
    cluster.api("DELETE", f"{GROUP}/{path}")
    return answer


@pytest.mark.control_plane
@pytest.mark.parametrize("prefix", NAME_PREFIXES)
def test_the_attacher_writes_its_own_rules(cluster, attacher, prefix):
    assert tried(attacher, "POST", "devicetaintrules", rule(f"{prefix}1")) == "allowed"
    assert tries_to_delete(cluster, attacher, rule(f"{prefix}1")) == "allowed"


FOREIGN_RULES = {
    "another driver": (rule(driver=CARDS), "must select one device of driver"),
    "all drivers": (rule(driver=None), "must select one device of driver"),
    "a whole pool": (rule(device=None), "must select one device of driver"),
    "all pools": (rule(pool=None), "must select one device of driver"),
    "an eviction": (rule(effect="NoExecute"), "the effect NoSchedule"),
    "another key": (rule(key="example.com/broken"), "must have the key"),
    "a drain": (rule("dragoman-maintenance-1"), "only its own rules"),
}


@pytest.mark.control_plane
@pytest.mark.parametrize("case", FOREIGN_RULES)
def test_the_attacher_writes_no_other_rule(cluster, attacher, case):
    body, message = FOREIGN_RULES[case]
    assert message in tried(attacher, "POST", "devicetaintrules", body)
    assert message in tries_to_delete(cluster, attacher, body)


@pytest.mark.control_plane
def test_the_attacher_writes_only_the_status_of_its_own_devices(cluster, attacher):
    claims = "namespaces/default/resourceclaims"
    body = builders.claim("both", builders.request("it", "any", count=2))
    cluster.api("POST", f"{GROUP}/{claims}", body)
    devices = [{"driver": driver, "pool": "array", "device": "a"} for driver in (DISKS, CARDS)]
    results = [{"request": "it", **device} for device in devices]
    status = builders.allocated(*results, node="node-a", pods={"user": "1"}) | {"devices": devices}
    cluster.api("PATCH", f"{GROUP}/{claims}/both/status", {"status": status})

    def removes(field):
        patch = [{"op": "remove", "path": f"/status/{field}"}]
        content = "application/json-patch+json"
        return tried(attacher, "PATCH", f"{claims}/both/status", patch, content=content)

    wait_for("the policy", lambda: f"status.devices of driver {CARDS}" in removes("devices/1"))
    assert "the attacher may not change" in removes("reservedFor")
    assert removes("devices/0") == "allowed"


@pytest.mark.control_plane
def test_the_publisher_writes_only_slices_of_its_driver_without_a_node(cluster):
    client = account(cluster, "publisher")

    def creates(driver, node=None):
        device = builders.device("disk-0")
        body = builders.resource_slice(node, device, driver=driver, name="a", pool="array")
        return tried(client, "POST", "resourceslices", body)

    wait_for("the policy", lambda: f"slices of driver {CARDS}" in creates(CARDS))
    assert "without nodeName" in creates(DISKS, "node-a")
    assert creates(DISKS) == "allowed"


@pytest.mark.control_plane
@pytest.mark.parametrize("part", PARTS)
def test_what_rbac_allows(cluster, part):
    def may(*request):
        user = f"--as=system:serviceaccount:{NAMESPACE}:disks-dragoman-{part}"
        answer = cluster.kubectl("auth", "can-i", user, "-n", NAMESPACE, *request, check=False)
        return "yes" in answer.splitlines()

    assert may("update", f"leases/{DISKS}-{part}")
    assert not may("update", f"leases/{CARDS}-{part}")
    assert not may("update", "leases/dragoman-operator")
    assert not may("create", "pods", "--subresource=eviction")
    assert not may("delete", "pods")
    assert not may("get", "secrets")
    assert may("create", "resourceslices") == (part == "publisher")
    assert may("create", "devicetaintrules") == (part == "attacher")


@pytest.mark.control_plane
def test_helm_refuses_a_second_attacher_for_a_driver(cluster):
    refusal = f"release disks in namespace {NAMESPACE} already runs one"
    second = {"driver": OFF | {"name": DISKS}, "operator": OFF, "attacher": {"name": "delay"}}
    with pytest.raises(ClusterError, match=refusal):
        install(cluster, "second", second, "--dry-run=server")
    in_operator = {"driver": OFF, "operator": {"attachers": {DISKS: {"name": "delay"}}}}
    with pytest.raises(ClusterError, match=refusal):
        install(cluster, "dragoman", in_operator, "--dry-run=server", "--take-ownership")
    install(cluster, "disks", vendor(DISKS))


@pytest.mark.control_plane
def test_values_that_are_reused_from_0_16_0_get_the_defaults(cluster, tmp_path):
    earlier_release.unpack_or_skip("0.16.0", tmp_path)
    values = vendor("old.example.com")
    chosen = {part: values.pop(part) for part in PARTS}
    helm.run(cluster, "install", "old", str(tmp_path / "manifests/chart"), values=values)

    def manifest_after(*flags, **more):
        helm.run(cluster, "upgrade", "old", helm.CHART, *flags, values=more)
        return helm.run(cluster, "get", "manifest", "old")

    assert "kind: Deployment" not in manifest_after("--reuse-values")
    reused = manifest_after("--reuse-values", **chosen)
    assert reused.count("kind: Deployment") == len(PARTS)
    assert reused == manifest_after("--reset-then-reuse-values")
