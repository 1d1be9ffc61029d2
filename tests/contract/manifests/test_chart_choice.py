"""The chart needs a choice of what to offer, and no upgrade from 0.12.0 loses a set in silence."""

import json
import os
import re

import pytest
import yaml

from dra_driver.profiles.host import sets
from dra_testing.e2e import advice
from dra_testing.programs.earlier_release import unpack_or_skip
from testcluster import helm
from testcluster.errors import ClusterError
from testcluster.fixtures import running
from testcluster.installation import NAMESPACE
from testcluster.repository import MANIFESTS

pytestmark = pytest.mark.control_plane

HOST = {"profile": "host"}
ON = {"enabled": True}
OFF = {"enabled": False}
BUILT_IN = {"fuse", "tun", "kvm", "render"}
STICK = {"usb": [{"vendor": "0403", "product": "1e10"}]}
PLUGIN_FUSE = {"name": "fuse", "groups": [{"count": 3, "paths": [{"path": "/dev/fuse"}]}]}


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    folder = tmp_path_factory.mktemp("released")
    unpack_or_skip("0.12.0", folder)
    return folder / "manifests"


@pytest.fixture(scope="module")
def control_plane_of_module(pytestconfig):
    with running(pytestconfig, without=("kube-scheduler", "kube-controller-manager")) as made:
        yield made


@pytest.fixture
def cluster(control_plane_of_module):
    yield control_plane_of_module
    helm.run(control_plane_of_module, "uninstall", "dragoman", "--ignore-not-found")


def render(**values):
    text = helm.run(None, "template", "dragoman", helm.CHART, values=values)
    return [item for item in yaml.load_all(text, yaml.CSafeLoader) if item]


def file_of_sets(items):
    maps = [item for item in items if item["kind"] == "ConfigMap"]
    return "".join(item.get("data", {}).get("sets.yaml", "") for item in maps)


REFUSED = {
    "nothing": {},
    "sets without a profile": {"sets": {"stick": STICK}},
    "host without a set": {"driver": HOST},
    "only disabled sets": {"driver": HOST, "sets": {"kvm": OFF, "tun": None}},
    "standalone without a profile": {"standalone": True},
    "standalone with a file without sets": {
        "standalone": True,
        "driver": HOST,
        "sets": {"kvm": OFF},
    },
}


@pytest.mark.parametrize("values", REFUSED.values(), ids=REFUSED)
def test_without_a_choice_the_chart_lists_choices_that_work(values):
    with pytest.raises(ClusterError) as raised:
        render(**values)
    choices = re.findall(r"--set (\S+)", str(raised.value))
    assert len(choices) == 3
    for choice in choices:
        helm.run(None, "template", "dragoman", helm.CHART, "--set", choice)


def test_the_nvidia_recipe_works_for_a_first_installation(cluster):
    scripts = advice.scripts("operate/repair-nvidia.md", "Set it up")
    for script in scripts:
        if " dragoman manifests/chart" in script:
            advice.shell(cluster, script, REGISTRY="registry.example.com")
    values = json.loads(helm.run(cluster, "get", "values", "dragoman", "--output=json"))
    assert values["operator"]["repair"]["enabled"]


def test_the_rendered_file_means_the_same_to_a_driver_of_0_12_0():
    """That driver takes {} for a mistake, and offers the built-in sets that the file omits."""
    items = render(driver=HOST, sets={"fuse": {}, "tun": ON, "kvm": OFF})
    expected = {"fuse": ON, "tun": ON, "kvm": None, "render": None}
    assert yaml.safe_load(file_of_sets(items)) == {"sets": expected}


def test_helm_test_opens_the_built_in_fuse():
    (pod,) = (item for item in render(driver=HOST, sets={"fuse": ON}) if item["kind"] == "Pod")
    assert "open('/dev/fuse'" in pod["spec"]["containers"][0]["command"][-1]


def install_released(cluster, released, values):
    chart = str(released / "chart")
    helm.run(cluster, "install", "dragoman", chart, "--create-namespace", values=values)


def classes(cluster):
    items = cluster.kubectl_json("get", "deviceclasses")["items"]
    return {item["metadata"]["name"] for item in items}


def offered_sets(cluster):
    items = cluster.kubectl_json("get", "configmaps", "-n", NAMESPACE)["items"]
    return {device_set.name: device_set for device_set in sets.parse(file_of_sets(items)).sets}


def follow_upgrade_step(cluster):
    (script,) = advice.scripts("../CHANGELOG.md", "Name your device sets")
    advice.shell(cluster, script, NEW_TAG="next")


RELEASED_VALUES = {
    "defaults": ({}, BUILT_IN),
    "an own set": ({"sets": {"stick": STICK}}, BUILT_IN | {"stick"}),
    "disabled sets": ({"sets": {"kvm": OFF, "tun": None}}, {"fuse", "render"}),
    "host with a disabled set": ({"driver": HOST, "sets": {"kvm": OFF}}, BUILT_IN - {"kvm"}),
    "a device plugin's entry": ({"devices": [PLUGIN_FUSE]}, BUILT_IN),
}


@pytest.mark.parametrize(("values", "names"), RELEASED_VALUES.values(), ids=RELEASED_VALUES)
def test_an_upgrade_keeps_the_sets_or_changes_nothing(cluster, released, values, names):
    install_released(cluster, released, values)
    before = classes(cluster)
    assert before == {f"host-{name}" for name in names}
    upgrade = ("upgrade", "dragoman", helm.CHART)
    for flags in ([], ["--reset-then-reuse-values"], ["--reset-values"]):
        with pytest.raises(ClusterError, match="Name your device sets"):
            helm.run(cluster, *upgrade, *flags)
    with pytest.raises(ClusterError, match="Name your device sets"):
        helm.run(cluster, *upgrade, values=values)
    assert len(json.loads(helm.run(cluster, "history", "dragoman", "-o=json"))) == 1

    helm.run(cluster, *upgrade, "--reuse-values")
    assert offered_sets(cluster).keys() == names
    assert classes(cluster) == before

    helm.run(cluster, "rollback", "dragoman", "1")
    follow_upgrade_step(cluster)
    assert offered_sets(cluster).keys() == names
    helm.run(cluster, *upgrade, "--reset-then-reuse-values")
    assert offered_sets(cluster).keys() == names
    assert classes(cluster) == before


def test_the_upgrade_step_keeps_a_changed_built_in_set(cluster, released):
    install_released(cluster, released, {"sets": {"kvm": {"nodes": ["/dev/kvm"], "shares": 2}}})
    follow_upgrade_step(cluster)
    assert offered_sets(cluster)["kvm"].shares == 2


def test_an_upgrade_never_replaces_sets_that_were_applied_by_hand(cluster, released):
    install_released(cluster, released, {})
    text = f"--from-literal=sets.yaml={json.dumps({'sets': {'stick': STICK}})}"
    cluster.kubectl("create", "configmap", "dragoman-device-sets", "-n", NAMESPACE, text)

    with pytest.raises(ClusterError, match="invalid ownership metadata"):
        helm.run(cluster, "upgrade", "dragoman", helm.CHART, "--reuse-values")

    assert offered_sets(cluster).keys() == {"stick"}
    cluster.kubectl("delete", "configmap", "dragoman-device-sets", "-n", NAMESPACE)


def test_the_upgrade_step_takes_over_sets_that_were_applied_by_hand(cluster, released):
    install_released(cluster, released, {})
    _, apply_sets = advice.scripts("start/install-gitops.md", "Without Helm")
    advice.shell(cluster, f"echo '{json.dumps({'sets': {'stick': STICK}})}' > sets.yaml")
    advice.shell(cluster, apply_sets)
    text = advice.section("../CHANGELOG.md", "Name your device sets")
    flags = re.search("`(--take-ownership.*?)`", text)[1]

    (script,) = advice.scripts("../CHANGELOG.md", "Name your device sets")
    advice.shell(cluster, f"{script.rstrip()} -f sets.yaml {flags}", NEW_TAG="next")

    assert offered_sets(cluster).keys() == BUILT_IN | {"stick"}
    assert classes(cluster) == {f"host-{name}" for name in BUILT_IN | {"stick"}}


def test_the_upgrade_step_keeps_another_profile_and_makes_the_crds_stay(cluster, released):
    install_released(cluster, released, {"driver": {"profile": "gpu"}})
    follow_upgrade_step(cluster)
    assert classes(cluster) == {"gpu.example.com"}
    helm.run(cluster, "uninstall", "dragoman")
    crd = cluster.kubectl_json("get", "crd", "devicemaintenances.dragoman.internal")
    assert "deletionTimestamp" not in crd["metadata"]


@pytest.mark.parametrize("path", ["install.yaml", "overlays/default", "components/host"])
def test_a_path_that_brought_the_built_in_sets_is_gone(released, path):
    assert os.path.lexists(released / path)
    assert not os.path.lexists(MANIFESTS / path)
