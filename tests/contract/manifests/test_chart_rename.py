"""``helm upgrade`` does not give the driver another name while claims have its devices."""

import json
import shutil

import pytest

from dra_testing.objects import builders
from dra_testing.objects.builders import GPU, request
from dra_testing.programs.earlier_release import unpack_or_skip
from testcluster import helm
from testcluster.errors import ClusterError
from testcluster.fixtures import running
from testcluster.installation import NAMESPACE

pytestmark = pytest.mark.control_plane

OTHER = "lab.example.com"
RENAME = f"driver.name={OTHER}"
REFUSAL = f"rename the driver {GPU} to "
GPUS = "driver.profile=gpu,operator.enabled=false"
PUBLISHER_ALONE = "driver.enabled=false,publisher.enabled=true"


@pytest.fixture(scope="module")
def control_plane_of_module(pytestconfig):
    with running(pytestconfig, without=("kube-scheduler", "kube-controller-manager")) as made:
        made.kubectl("create", "namespace", NAMESPACE)
        yield made


@pytest.fixture
def cluster(control_plane_of_module):
    yield control_plane_of_module
    for release in helm.run(control_plane_of_module, "list", "--short").split():
        helm.run(control_plane_of_module, "uninstall", release)
    control_plane_of_module.api("DELETE", claims())


def claims(version="v1"):
    return f"/apis/resource.k8s.io/{version}/namespaces/default/resourceclaims"


def install(cluster, *settings, release="dragoman", chart=helm.CHART):
    flags = (f"--set={setting}" for setting in (GPUS, *settings))
    helm.run(cluster, "install", release, str(chart), *flags)


def upgrade(cluster, setting, *flags, release="dragoman", chart=helm.CHART):
    command = ("upgrade", release, str(chart), "--reset-then-reuse-values")
    helm.run(cluster, *command, f"--set={setting}", *flags)


def refusal(cluster, setting, *flags, **options):
    with pytest.raises(ClusterError, match=REFUSAL) as raised:
        upgrade(cluster, setting, *flags, **options)
    return str(raised.value)


def allocate(cluster, name="c", pods=("user",), drivers=(GPU,), version="v1"):
    """Creates a claim that has a device of each driver, and is reserved for the pods."""
    claim = builders.claim(name, request("r", count=len(drivers)))
    cluster.api("POST", claims(version), claim | {"apiVersion": f"resource.k8s.io/{version}"})
    results = (builders.result(driver, "n1", "gpu-0", "r") for driver in drivers)
    status = builders.allocated(*results, pods={pod: f"uid-{pod}" for pod in pods})
    cluster.api("PATCH", f"{claims(version)}/{name}/status", {"status": status}, patch="merge")


def revisions(cluster):
    return len(json.loads(helm.run(cluster, "history", "dragoman", "-o=json")))


def test_a_rename_is_refused_until_the_claim_is_gone(cluster):
    install(cluster)
    allocate(cluster)

    message = refusal(cluster, RENAME)

    assert f"{GPU} to {OTHER}, but its devices are in use by pod default/user." in message
    assert "troubleshooting.md#stop-the-workloads-of-a-driver" in message
    assert revisions(cluster) == 1
    cluster.api("DELETE", claims())
    upgrade(cluster, RENAME)
    assert OTHER in cluster.kubectl("get", "deviceclasses", "-oname")


#: The values of the installation, and those of the upgrade.
RENAMES = {
    "another profile": (GPUS, "driver.profile=host,sets.fuse.enabled=true"),
    "a name is dropped": (f"driver.profile=net,driver.name={GPU}", "driver.name="),
    "the objects are renamed too": (GPUS, f"{RENAME},fullnameOverride=other"),
    "the objects lose their own names": ("nameOverride=gpus", f"{RENAME},nameOverride="),
    "the kubelet's directory changes too": (GPUS, f"{RENAME},distribution=k0s"),
    "a publisher": (PUBLISHER_ALONE, RENAME),
    "a publisher and its objects": (PUBLISHER_ALONE, f"{RENAME},fullnameOverride=other"),
    "a publisher replaces the DaemonSet": (GPUS, f"{RENAME},{PUBLISHER_ALONE}"),
}


@pytest.mark.parametrize(("installed", "change"), RENAMES.values(), ids=RENAMES)
def test_each_kind_of_rename_is_refused(cluster, installed, change):
    install(cluster, installed)
    allocate(cluster)
    assert "pod default/user" in refusal(cluster, change)


def test_a_rename_is_refused_in_the_upgrade_from_an_earlier_chart(cluster, tmp_path):
    unpack_or_skip("0.12.0", tmp_path)
    install(cluster, chart=tmp_path / "manifests/chart")
    allocate(cluster)
    assert "pod default/user" in refusal(cluster, f"{RENAME},fullnameOverride=other")


def test_changes_that_keep_the_name_pass(cluster):
    install(cluster)
    allocate(cluster)
    upgrade(cluster, f"driver.name={GPU}")
    upgrade(cluster, "fullnameOverride=other,driver.kubeletRoot=/data/kubelet/")
    upgrade(cluster, "driver.enabled=false,operator.enabled=true,crds.enabled=false")
    assert revisions(cluster) == 4


def test_a_first_installation_and_a_rendering_pass(cluster):
    allocate(cluster)
    install(cluster)
    text = helm.run(cluster, "template", "dragoman", helm.CHART, f"--set={GPUS},{RENAME}")
    assert f"--driver-name={OTHER}" in text


def test_only_devices_of_the_releases_own_driver_count(cluster):
    install(cluster)
    install(cluster, "driver.profile=net", release="second")
    allocate(cluster, drivers=["net.example.com"])
    cluster.api("POST", claims(), builders.claim("waits", request("r")))
    upgrade(cluster, f"{RENAME},fullnameOverride=other")
    assert revisions(cluster) == 2


CLAIMS = {
    "not reserved yet": ({"pods": ()}, "claim default/c."),
    "its second device": ({"drivers": ["net.example.com", GPU]}, "pod default/user."),
    "an older API version": ({"version": "v1beta2"}, "pod default/user."),
}


@pytest.mark.parametrize(("claim", "named"), CLAIMS.values(), ids=CLAIMS)
def test_each_claim_with_a_device_counts(cluster, claim, named):
    install(cluster)
    allocate(cluster, **claim)
    assert f"in use by {named}" in refusal(cluster, RENAME, "--dry-run=server")


def test_the_message_names_only_a_few_pods_and_each_once(cluster):
    install(cluster)
    allocate(cluster, "a-without-pod", pods=())
    for number in range(50):
        allocate(cluster, f"c-{number}", pods=("all", f"p-{number:02}"))
    named = "by pod default/all, pod default/p-00, pod default/p-01 and 49 more."
    assert named in refusal(cluster, RENAME)


def test_only_a_rename_needs_the_right_to_list_claims(cluster):
    install(cluster)
    groups = ["", "apps", "rbac.authorization.k8s.io", "admissionregistration.k8s.io"]
    rules = [
        {"apiGroups": groups, "resources": ["*"], "verbs": ["*"]},
        {"apiGroups": ["resource.k8s.io"], "resources": ["deviceclasses"], "verbs": ["*"]},
        {"apiGroups": ["apiextensions.k8s.io"], "resources": ["*"], "verbs": ["get"]},
    ]
    role = {"metadata": {"name": "deployer"}, "rules": rules}
    cluster.api("POST", "/apis/rbac.authorization.k8s.io/v1/clusterroles", role)
    cluster.kubectl(
        "create", "clusterrolebinding", "deployer", "--clusterrole=deployer", "--user=d"
    )
    allocate(cluster)
    as_deployer = f"--kubeconfig={cluster.kubeconfig_for('d')}"

    upgrade(cluster, "driver.options.count=3", as_deployer)

    with pytest.raises(ClusterError, match='cannot list resource "resourceclaims"'):
        upgrade(cluster, RENAME, as_deployer)


def test_each_copy_in_a_parent_chart_has_its_own_driver(cluster, tmp_path):
    shutil.copytree(helm.CHART, tmp_path / "charts/dragoman")
    copies = [
        {"name": "dragoman", "version": "*", "alias": alias, "condition": f"{alias}.enabled"}
        for alias in ("acme", "acme-2")
    ]
    chart = {"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": copies}
    (tmp_path / "Chart.yaml").write_text(json.dumps(chart))
    values = {
        alias: {"driver": {"profile": profile}, "operator": {"enabled": False}}
        for alias, profile in {"acme": "net", "acme-2": "gpu"}.items()
    }
    (tmp_path / "values.yaml").write_text(json.dumps(values))
    helm.run(cluster, "install", "parent", str(tmp_path), "--set=acme.enabled=false")
    allocate(cluster)
    parent = {"release": "parent", "chart": tmp_path}

    upgrade(cluster, "acme.enabled=true", **parent)

    assert "pod default/user" in refusal(
        cluster, f"acme-2.{RENAME},acme-2.nameOverride=x", **parent
    )
