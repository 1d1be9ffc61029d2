"""Two vendors' releases run beside dragoman's, and the manual moves and uninstalls their parts."""

import contextlib
import re
import textwrap
from urllib.parse import urlsplit

import pytest
import yaml

from dra_testing.e2e import advice
from dra_testing.e2e.advice import TIMEOUT
from dra_testing.e2e.namespace import Namespace
from dra_testing.objects.builders import claim, request, taint, taint_rule
from dra_testing.objects.pods import sleeping_pod
from dra_testing.operator.attaching_processes import FabricProcess
from dra_testing.operator.operator_process import GROUP
from dra_testing.programs.command_line import dra
from testcluster import helm
from testcluster.driver_image import IMAGE, ensure_driver_image
from testcluster.errors import ClusterError
from testcluster.fixtures import running
from testcluster.installation import NAMESPACE
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

pytestmark = [pytest.mark.node, pytest.mark.timeout(1800)]

PAGE = "operate/driver-releases.md"
DISKS, CARDS = "disks.example.com", "cards.example.com"


@pytest.fixture
def cluster(pytestconfig):
    image = ensure_driver_image()
    with running(pytestconfig, node=True) as made:
        made.node.import_image(image)
        yield made


@pytest.fixture
def fabrics(cluster, tmp_path):
    """A fabric for each vendor. Pods reach it where they reach the API server."""
    server = yaml.safe_load(cluster.kubeconfig.read_text())["clusters"][0]["cluster"]["server"]
    flags = (f"--listen={urlsplit(server).hostname}:0", "--devices=3", "--latency=0.2")
    with contextlib.ExitStack() as stack:
        yield {
            name: stack.enter_context(FabricProcess(tmp_path / f"{name}.log", *flags))
            for name in ("disks", "cards")
        }


def install_vendor(cluster, name, fabric, *, has_publisher=True, has_attacher=True):
    helm.install(
        cluster,
        f"--namespace={name}",
        release=name,
        built_in_sets=False,
        driver={"profile": "fabric", "name": f"{name}.example.com", "options": {"url": fabric.url}},
        operator={"enabled": False},
        publisher={"enabled": has_publisher, "replicas": 1},
        attacher={"name": "fabric" if has_attacher else "", "replicas": 1},
    )


def attachers_for(fabric):
    return {DISKS: {"name": "fabric", "options": {"url": fabric.url}}}


def install_dragoman(cluster, attachers):
    operator = {"replicas": 1, "attachers": attachers}
    helm.install(cluster, built_in_sets=False, driver={"enabled": False}, operator=operator)


def steps(cluster, heading):
    """Returns a function for each block of commands in a section of the page."""
    placeholders = {
        "OLD_NAMESPACE": "dragoman-publisher",
        "OLD_DEPLOYMENT": "dragoman-cluster-publisher",
        "RELEASE": "disks",
        "NAMESPACE": "disks",
        "DRIVER": DISKS,
        "ATTACHER": "fabric",
    }
    scripts = map(textwrap.dedent, advice.scripts(PAGE, heading))
    return [lambda s=script: advice.shell(cluster, s, **placeholders) for script in scripts]


def edit_attachers(cluster, attachers):
    file = cluster.run / "checkout" / "dragoman-values.yaml"
    values = yaml.safe_load(file.read_text())
    values["operator"]["attachers"] = attachers
    file.write_text(yaml.safe_dump(values))


def move_attacher_into_release(cluster):
    save_values, stop_old, start_new = steps(cluster, "Move an attacher into the release")
    save_values()
    edit_attachers(cluster, {})
    stop_old()
    start_new()


def start_pod(users, name, *vendors):
    """Runs a pod with a container and a claim ``NAME-VENDOR`` for each vendor."""
    claims = [claim(f"{name}-{v}", request("device", f"{v}.example.com")) for v in vendors]
    sources = {v: {"resourceClaimName": f"{name}-{v}"} for v in vendors}
    users.apply(*claims, sleeping_pod(name, sources, {v: [v] for v in vendors}))
    (pod,) = users.running(name, timeout=2 * TIMEOUT)
    return pod


def container_states(pod):
    return [container["state"] for container in pod["status"]["containerStatuses"]]


def attachment_ids(fabric):
    return {item.tag["name"]: item.id for item in fabric.attachments()}


def rule_names(cluster):
    items = cluster.api("GET", f"{GROUP}/devicetaintrules")["items"]
    return [item["metadata"]["name"] for item in items]


def slices_without_node(cluster, driver):
    selector = f"--field-selector=spec.driver={driver},spec.nodeName="
    return cluster.kubectl_json("get", "resourceslices", selector)["items"]


def test_one_pod_gets_a_device_from_each_of_two_vendors(cluster, fabrics):
    disks = fabrics["disks"]
    install_dragoman(cluster, attachers_for(disks))
    install_vendor(cluster, "cards", fabrics["cards"])
    with pytest.raises(ClusterError, match=f"release dragoman in namespace {NAMESPACE} already"):
        install_vendor(cluster, "disks", disks)
    install_vendor(cluster, "disks", disks, has_attacher=False)
    users = Namespace(cluster, "users")
    early = start_pod(users, "early", "disks")
    before = attachment_ids(disks)

    move_attacher_into_release(cluster)
    start_pod(users, "both", "disks", "cards")

    for name, fabric in fabrics.items():
        (device,) = users.allocated(f"both-{name}")
        assert fabric.attached()[device] == f"both-{name}"
        assert f"={device}\n" in users.sh("both", name, "env")
    assert attachment_ids(disks).items() > before.items()
    assert container_states(users.get("pod", "early")) == container_states(early)

    users.delete("pod", "early")
    wait_for("the detach", lambda: list(attachment_ids(disks)) == ["both-disks"], TIMEOUT)

    report = dra("doctor", "--min-age=0", "-o", "json", "--kubeconfig", cluster.kubeconfig).json()
    assert [finding for finding in report["findings"] if finding["severity"] == "error"] == []
    for name in fabrics:
        selector = f"--selector=app.kubernetes.io/instance={name}"
        log = cluster.kubectl("logs", "-n", name, selector, "--tail=-1")
        assert "attacher loaded" in log
        assert not re.search("forbidden|denied", log, re.IGNORECASE)


def test_an_attacher_moves_back_under_a_running_pod(cluster, fabrics):
    disks = fabrics["disks"]
    # Without dragoman's release, which is installed later.
    install_vendor(cluster, "disks", disks)
    users = Namespace(cluster, "users")
    early = start_pod(users, "early", "disks")
    start_pod(users, "ending", "disks")
    before = attachment_ids(disks)
    install_dragoman(cluster, {})

    save_values, *_ = steps(cluster, "Move an attacher into the release")
    stop_new, start_old = steps(cluster, "Move an attacher back")
    stop_new()
    users.delete("pod", "ending")
    save_values()
    edit_attachers(cluster, attachers_for(disks))
    start_old()

    start_pod(users, "late", "disks")
    wait_for("the detach", lambda: "ending-disks" not in attachment_ids(disks), TIMEOUT)
    assert attachment_ids(disks)["early-disks"] == before["early-disks"]
    assert container_states(users.get("pod", "early")) == container_states(early)


def apply_publisher_overlay(cluster, fabric):
    """Applies the overlay, changed for the vendor. The release already has the DeviceClass."""
    text = cluster.kubectl("kustomize", str(MANIFESTS / "overlays/cluster-publisher"))
    items = yaml.safe_load_all(text.replace("ports.example.com", DISKS))
    kept = [item for item in items if item["kind"] != "DeviceClass"]
    (deployment,) = (item for item in kept if item["kind"] == "Deployment")
    (container,) = deployment["spec"]["template"]["spec"]["containers"]
    container["image"] = IMAGE
    container["args"].remove("--profile=ports")
    container["args"] += [
        "--profile=fabric",
        f"--driver-name={DISKS}",
        f"--option=url={fabric.url}",
    ]
    deployment["spec"]["replicas"] = 1
    cluster.kubectl("apply", "-f", "-", input=yaml.safe_dump_all(kept))


def test_a_publisher_moves_in_and_back_under_a_running_pod(cluster, fabrics):
    disks = fabrics["disks"]
    install_dragoman(cluster, {})
    install_vendor(cluster, "disks", disks, has_publisher=False)
    apply_publisher_overlay(cluster, disks)
    users = Namespace(cluster, "users")
    early = start_pod(users, "early", "disks")
    (before,) = slices_without_node(cluster, DISKS)

    def wait_for_publisher_in(namespace):
        def is_marked():
            (found,) = slices_without_node(cluster, DISKS)
            assert found["metadata"]["uid"] == before["metadata"]["uid"]
            assert found["spec"]["devices"] == before["spec"]["devices"]
            return f" {namespace}/{DISKS}-publisher " in str(found["metadata"]["annotations"])

        wait_for(f"the publisher in {namespace} has the slice", is_marked, TIMEOUT)

    stop_old, start_new = steps(cluster, "Move a publisher into the release")
    stop_old()
    start_pod(users, "between", "disks")
    start_new()
    wait_for_publisher_in("disks")

    (stop_new,) = steps(cluster, "Move a publisher back")
    stop_new()
    apply_publisher_overlay(cluster, disks)
    wait_for_publisher_in("dragoman-publisher")
    assert container_states(users.get("pod", "early")) == container_states(early)


def test_the_manual_removes_what_an_uninstall_leaves(cluster, fabrics):
    install_dragoman(cluster, {})
    for name, fabric in fabrics.items():
        install_vendor(cluster, name, fabric)
    users = Namespace(cluster, "users")
    healthy = start_pod(users, "healthy", "cards")
    start_pod(users, "tenant", "disks")
    kept_rules = {"dragoman-hold-of-cards": CARDS, "reserved-disks": DISKS}
    for name, driver in kept_rules.items():
        body = taint_rule(name, {"driver": driver, "pool": "other"}, taint("example.com/x"))
        cluster.api("POST", f"{GROUP}/devicetaintrules", body)

    def holds():
        return [n for n in rule_names(cluster) if "hold" in n and n not in kept_rules]

    fabrics["disks"].finish()
    users.delete("pod", "tenant")
    wait_for("the attacher holds the device that it cannot detach", holds, TIMEOUT)
    listing = dra("devices", f"--driver={DISKS}", "--kubeconfig", cluster.kubeconfig)
    assert "detaching" in listing.out

    uninstall, clean_up = steps(cluster, "Uninstall the release")
    uninstall()
    wait_for(
        "its pods end", lambda: not cluster.kubectl("get", "pods", "-n=disks", "-oname"), TIMEOUT
    )
    assert not cluster.kubectl("get", "leases", "-n=disks", "-oname")
    assert slices_without_node(cluster, DISKS)
    assert holds()

    clean_up()
    assert not slices_without_node(cluster, DISKS)
    assert not holds()
    assert kept_rules.keys() <= set(rule_names(cluster))
    assert slices_without_node(cluster, CARDS)
    assert container_states(users.get("pod", "healthy")) == container_states(healthy)
    clean_up()
