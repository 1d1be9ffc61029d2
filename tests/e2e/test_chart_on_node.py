"""The chart on a real node: a wrong folder of the kubelet, a repair, and a hung constructor."""

import json
import re
import shlex
import shutil
from pathlib import Path

import pytest

import dra_core
from dra_testing.programs.command_line import dra
from dra_testing.sample_drivers import library_driver
from testcluster import helm, installation
from testcluster.driver_image import ensure_driver_image
from testcluster.errors import ClusterError
from testcluster.fixtures import running
from testcluster.images import BUSYBOX
from testcluster.installation import DAEMONSET, NAMESPACE
from testcluster.polling import slowdown, wait_for
from testcluster.repository import REPOSITORY

pytestmark = pytest.mark.node


@pytest.fixture
def cluster(pytestconfig):
    image = ensure_driver_image()
    with running(pytestconfig, node=True) as made:
        made.node.import_image(image)
        yield made


def test_a_driver_in_the_wrong_folder_says_so_and_offers_nothing(cluster):
    def doctor():
        return dra("doctor", "--min-age=0", "-o", "json", f"--kubeconfig={cluster.kubeconfig}").out

    def slices():
        return cluster.api("GET", "/apis/resource.k8s.io/v1/resourceslices")["items"]

    wrong = f"--set=driver.kubeletRoot={cluster.run}/wrong"
    helm.install(cluster, wrong, operator={"enabled": False})
    wait_for("the Event", lambda: "NotRegistered" in cluster.kubectl("get", "events"), 120.0)
    assert not slices()
    found = doctor()
    assert "not-registered" in found
    assert "driver.kubeletRoot" in found
    assert "driver-silent" not in found

    helm.install(cluster, operator={"enabled": False})
    installation.wait_ready(cluster)
    wait_for("the devices are offered", slices)
    assert "not-registered" not in doctor()

    page = (REPOSITORY / "docs/operate/upgrade.md").read_text()
    which_release = shlex.split(re.search(r"kubectl (exec .* --version)", page)[1])
    assert cluster.kubectl(*which_release).strip() == f"dra, version {dra_core.__version__}"


def test_a_failed_helm_test_holds_no_device_and_tells_why(cluster):
    def check_nothing_stays():
        assert "dragoman-test" not in cluster.kubectl("get", "pods", "-n", NAMESPACE)
        claims = ("get", "resourceclaims", "-A", "-o=name")
        wait_for("the claim is gone", lambda: not cluster.kubectl(*claims), 60.0)

    # The test's pod runs the driver's command with --version.
    script = 'if [ "$1" = --version ]; then echo no firmware; exit 1; fi; exec dra-driver "$@"'
    driver = {"profile": "gpu", "command": ["sh", "-c", script, "sh"]}
    notes = helm.install(cluster, "--wait", driver=driver, operator={"enabled": False})
    with pytest.raises(ClusterError, match="no firmware"):
        helm.run(cluster, "test", "dragoman")
    check_nothing_stays()

    opaque = {"driver": "gpu.example.com", "parameters": {"kind": "Unknown"}}
    refused = json.dumps({"spec": {"config": [{"opaque": opaque}]}})
    cluster.kubectl("patch", "deviceclass/gpu.example.com", "--type=merge", f"--patch={refused}")
    with pytest.raises(ClusterError, match="Failed"):
        helm.run(cluster, "test", "dragoman", f"--timeout={15 * slowdown():.0f}s")
    check_nothing_stays()
    events = re.search(r"kubectl (events .*)", notes)[1].split()
    assert "FailedPrepareDynamicResources" in cluster.kubectl(*events)


def test_the_page_leads_from_an_installation_to_a_repaired_gpu(cluster, monkeypatch, tmp_path):
    cluster.require_node().ctr(
        "images", "tag", "--force", BUSYBOX, "docker.io/library/busybox:1.37"
    )
    helm.install(cluster, "--wait")
    # As the page says for a kubelet in another folder.
    driver = ("exec", "-n", NAMESPACE, "daemonset/dragoman-driver", "--")
    root = cluster.kubectl(*driver, "sh", "-c", "echo $DRA_DRIVER_KUBELET_ROOT").strip()
    shutil.copytree(REPOSITORY / "manifests", tmp_path / "manifests")
    policy = tmp_path / "manifests/repair/simulated-gpu/policy.yaml"
    policy.write_text(policy.read_text().replace("/var/lib/kubelet", root))
    monkeypatch.chdir(tmp_path)
    page = (REPOSITORY / "docs/operate/repair-try.md").read_text().replace("\\\n", " ")
    section = page.partition("## Repair a simulated GPU")[2].partition("\n## ")[0]
    upgrade, *commands, _watch = map(shlex.split, re.findall(r"(?m)^    \w+ (.*)", section))
    helm.run(cluster, *upgrade)
    for command in commands:
        cluster.kubectl(*command)
    wait_for("its return", lambda: "Returned" in cluster.kubectl("get", "devicerepairs"), 240.0)


def install_hanging_driver(cluster, **values):
    script = 'export STATE=/dev/shm; : >$STATE/hang-__init__; exec python3 -c "$@"'
    program = Path(library_driver.__file__).read_text()
    driver = {
        "name": library_driver.DRIVER,
        "profile": "cards",
        "command": ["sh", "-c", script, "sh", program],
    }
    helm.install(cluster, driver=driver | values, operator={"enabled": False})


def wait_for_stack(cluster, *flags):
    def log():
        selector = f"--selector=app.kubernetes.io/name={DAEMONSET}"
        text = cluster.kubectl("logs", "-n", NAMESPACE, selector, "--tail=-1", *flags, check=False)
        return text if "in call_library" in text else None

    return wait_for("the log has the stack", log, 120.0)


def test_the_default_pod_logs_the_stack_while_it_hangs(cluster):
    install_hanging_driver(cluster)
    log = wait_for_stack(cluster)
    assert log.count("driver call is still running") == 1
    assert "in __init__" in log


def test_a_privileged_pod_logs_the_stack_when_its_startup_probe_gives_up(cluster):
    install_hanging_driver(cluster, securityContext={"privileged": True})
    container = {"name": "driver", "startupProbe": {"failureThreshold": round(15 * slowdown())}}
    patch = {"spec": {"template": {"spec": {"containers": [container]}}}}
    cluster.kubectl("patch", "-n", NAMESPACE, "daemonset", DAEMONSET, "-p", json.dumps(patch))
    log = wait_for_stack(cluster, "--previous")
    assert "driver call is still running" not in log
    assert "stopped in the driver's constructor" in log
    assert "in __init__" in log
