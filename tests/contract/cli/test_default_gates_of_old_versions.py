"""What the commands say on a cluster without sharing, taints, rules and extended resources."""

import contextlib
import json
import textwrap

import pytest
import yaml

from dra_testing.api import embedded_api
from dra_testing.api.fault_proxy import FaultProxy
from dra_testing.objects import builders
from dra_testing.objects.builders import claim, request
from dra_testing.plugins.suites import on_version
from dra_testing.programs import command_line
from dra_testing.programs.command_line import doctor
from testcluster import kubeconfig
from testcluster.fixtures import running
from testcluster.polling import wait_for

pytestmark = pytest.mark.slow

GROUP, DRIVER = "/apis/resource.k8s.io/v1", "host.dragoman.internal"
PODS = "/api/v1/namespaces/default/pods"
OFF = ("DRAConsumableCapacity", "DRADeviceTaints", "DRADeviceTaintRules", "DRAExtendedResource")
REAL = [on_version(v) for v in ("1.34", "1.35")]


class Cluster:
    def __init__(self, api, file):
        self.api, self.kubeconfig = api, file
        room = {"cpu": "4", "memory": "8Gi", "pods": "10"}
        api.ok(
            "POST", "/api/v1/nodes", {"metadata": {"name": "n"}, "status": {"allocatable": room}}
        )
        api.ok("PATCH", "/api/v1/nodes/n", {"spec": {"taints": None}}, patch="merge")
        api.call(
            "POST", "/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "default"}}
        )
        sets = file.with_name("built-in-sets.yaml")
        sets.write_text("sets: {fuse: {enabled: true}, kvm: {enabled: true}}")
        for item in yaml.safe_load_all(self.dra("host", "classes", "-f", sets, connected=False)[1]):
            api.ok("POST", f"{GROUP}/deviceclasses", item)

    def dra(self, *arguments, connected=True):
        done = command_line.dra(*arguments, *[f"--kubeconfig={self.kubeconfig}"] * connected)
        return done.status, done.out + done.err

    def pod(self, resource):
        container = {"name": "a", "image": "x", "resources": {"limits": {resource: "2"}}}
        self.api.ok("POST", PODS, {"metadata": {"name": "p"}, "spec": {"containers": [container]}})


@pytest.fixture(params=["sandbox", *REAL])
def cluster(request, tmp_path):
    if request.param == "sandbox":
        with embedded_api.serve(36, **dict.fromkeys(OFF, False)) as api:
            proxy = FaultProxy(kubeconfig.write(tmp_path / "config", api.url), tmp_path)
            proxy.add(lambda call: call.path.startswith((f"{GROUP}a", f"{GROUP}b")), status=404)
            with contextlib.closing(proxy):  # the sandbox always serves alpha and beta versions
                yield Cluster(api, proxy.kubeconfig)
        return
    flags = {"kube-apiserver": ("--runtime-config=api/all=false,api/ga=true",)}
    options = {"gates": "none", "without": ("kube-controller-manager", "kube-scheduler")}
    with running(request.config, version=request.param, flags=flags, **options) as real:
        yield Cluster(real.client, real.kubeconfig)


def test_explain_prints_a_claim_that_the_cluster_accepts(cluster):
    cluster.pod("devic.es/fuse")
    _, printed = cluster.dra("explain", "pod/p")
    assert "drops extendedResourceName" in printed
    assert "use a ResourceClaim with class host-fuse" in printed
    text = printed.partition("apply this template:")[2].partition("and in the pod")[0]
    template = yaml.safe_load(textwrap.dedent(text))
    stored = cluster.api.ok("POST", f"{GROUP}/namespaces/default/resourceclaimtemplates", template)
    (wanted,) = stored["spec"]["spec"]["devices"]["requests"]
    assert (wanted["exactly"]["deviceClassName"], wanted["exactly"]["count"]) == ("host-fuse", 2)


def test_after_an_upgrade_explain_says_to_apply_the_class_again(embedded_api, tmp_path):
    cluster = Cluster(embedded_api, kubeconfig.write(tmp_path / "config", embedded_api.url))
    sent = json.dumps({"spec": {"extendedResourceName": "example.com/stick"}})
    annotations = {"kubectl.kubernetes.io/last-applied-configuration": sent}
    old = {"metadata": {"name": "radio", "annotations": annotations}, "spec": {}}
    cluster.api.ok("POST", f"{GROUP}/deviceclasses", old)
    cluster.pod("example.com/stick")
    assert "DeviceClass radio lacks extendedResourceName" in cluster.dra("explain", "pod/p")[1]


def test_drain_names_the_flags_of_the_version_and_leaves_nothing(cluster):
    minor = cluster.api.ok("GET", "/version")["minor"]
    status, printed = cluster.dra("drain", "--node=n")
    assert status == 1
    assert f"Kubernetes 1.{minor} needs --runtime-config" in printed
    assert ("v1alpha3" in printed, "DRADeviceTaintRules" in printed) == (minor < "36", minor > "34")


def test_copies_are_one_row_and_an_unplugged_one_is_reported(cluster, short_path, start_driver):
    sets = short_path / "sets.yaml"

    def configure(path):
        new = sets.with_suffix(".new")
        new.write_text(json.dumps({"sets": {"zero": {"nodes": [path], "shares": 3}}}))
        new.replace(sets)

    def rows():
        return [" ".join(line.split()[2:]) for line in cluster.dra("devices")[1].splitlines()[1:-1]]

    configure("/dev/zero")
    start_driver(
        *("--profile=host", "--node-name=n", f"--kubeconfig={cluster.kubeconfig}"),
        *(
            f"--kubelet-root={short_path}",
            f"--cdi-dir={short_path / 'cdi'}",
            f"--option=sets={sets}",
        ),
    )
    wait_for("one row", lambda: rows() == ["zero free 3 of 3 copies free"], 60.0)
    claims = f"{GROUP}/namespaces/default/resourceclaims"
    made = cluster.api.ok("POST", claims, claim("c", request("r", "host-zero")))
    made["status"] = builders.allocated(builders.result(DRIVER, "n", "zero-share-2"))
    cluster.api.ok("PUT", f"{claims}/c/status", made)
    assert rows() == ["zero shared 2 of 3 copies free"]
    assert len(json.loads(cluster.dra("devices", "-o", "json")[1])["devices"]) == 3
    assert len(cluster.dra("devices", "-o", "csv")[1].splitlines()) == 4

    configure("/dev/unplugged")
    removed = "zero used,tainted 0 of 1 copies free; removed from its node, but the cluster has no"
    wait_for("it is marked", lambda: rows() == [f"{removed} device taints"], 60.0)
    assert "zero-share-2 of claim default/c" in cluster.dra("doctor")[1]
    report = doctor(cluster.kubeconfig).out
    assert "device-removed" in report
    assert "feature gate DRAConsumableCapacity is off" in report
