"""What ``dra explain`` and ``dra doctor`` advise if nothing offers what a pod asks for."""

import json

import pytest

from dra_testing.objects import builders
from dra_testing.objects.builders import class_selecting, device, request, resource_slice
from dra_testing.programs.command_line import dra, write

NVIDIA = "gpu.nvidia.com"
HOST = "host.dragoman.internal"
REINSTALL = "reinstall the driver's classes"
UNRELATED_CLASS = builders.device_class("fpga", "fpga.example.com")
CARDS = resource_slice(
    "n1", device("gpu-0-mig-0", {"type": "mig"}), device("gpu-1", {"type": "gpu"}), driver=NVIDIA
)


@pytest.fixture
def explain(tmp_path):
    def run(*objects):
        return dra("explain", "ml/p", "-f", write(tmp_path / "cluster.yaml", *objects)).out

    return run


@pytest.fixture
def doctor(tmp_path):
    """Returns the findings, by their code."""

    def run(*objects):
        result = dra("doctor", "-o", "json", "-f", write(tmp_path / "cluster.yaml", *objects))
        assert result.status == 0, result
        return {finding["code"]: finding for finding in result.json()["findings"]}

    return run


def node(resources=None, name="n1"):
    return builders.node(name, status={"allocatable": {"pods": "110", **(resources or {})}})


def pod(spec, **metadata):
    return builders.pod("p", spec, namespace="ml", status={"phase": "Pending"}, **metadata)


def with_limit(resource):
    container = {"name": "app", "resources": {"limits": {resource: "1"}}}
    return pod({"containers": [container]})


def with_claim(wanted, status=None, **spec):
    """Returns a claim and its pod. ``wanted`` is a request, or the name of its class."""
    wanted = request("r", wanted) if isinstance(wanted, str) else wanted
    claim = builders.claim("c", wanted, namespace="ml") | {"status": status or {}}
    return [claim, pod(builders.pod_spec(builders.from_claim("c"), **spec))]


def nvidia_class(kind):
    selector = f"device.driver == '{NVIDIA}' && device.attributes['{NVIDIA}'].type == '{kind}'"
    return class_selecting(f"{kind}.nvidia.com", selector)


def backing(device_class, resource):
    return device_class | {"spec": device_class["spec"] | {"extendedResourceName": resource}}


def set_class(name, driver=HOST, condition=""):
    selector = f"device.driver == '{driver}' && device.attributes['{driver}'].set == '{name}'"
    return backing(class_selecting(f"host-{name}", selector + condition), f"devic.es/{name}")


def host_slice(*sets, driver=HOST):
    devices = [device(name, {"set": name, "port": "", "serial": "1"}) for name in sets]
    return resource_slice("n1", *devices, driver=driver)


def snapshot_header(**spec):
    kinds = ["Node", "Pod", "DeviceClass", "ResourceSlice"]
    return {"kind": "ClusterSnapshot", "spec": {"minor": 35, "kinds": kinds, **spec}}


# -- extended resources that nothing offers --------------------------------------------------------

MIG = {"nvidia.com/gpu": "0", "nvidia.com/mig-1g.5gb": "7", "nvidia.com/mig-7g.40gb": "0"}


@pytest.mark.parametrize(
    ("wanted", "offered", "ending"),
    [
        pytest.param(
            "nvidia.com/gpu.shared",
            {"nvidia.com/gpu": "4", "gpu.intel.com/xe": "1"},
            "offers it; nodes offer nvidia.com/gpu",
            id="another name",
        ),
        pytest.param(
            "nvidia.com/gpu", MIG, "; nodes offer nvidia.com/mig-1g.5gb", id="an amount of 0"
        ),
        pytest.param(
            "nvidia.com/gpus",
            {"nvidia.com/gpu": "4"},
            "offers it; did you mean nvidia.com/gpu?",
            id="a typo",
        ),
        pytest.param(
            "nvidia.com/gpus",
            MIG,
            "nodes offer nvidia.com/mig-1g.5gb; did you mean nvidia.com/gpu?",
            id="a typo, and an amount of 0",
        ),
        pytest.param(
            "intel.com/i915",
            {"gpu.intel.com/xe": "1", "intel.com/old": "0"},
            "offers it; create such a class",
            id="nothing in the domain",
        ),
        pytest.param(
            "nvidia.com/gpu",
            {"nvidia.com/gpu": "0"},
            "1 of 1 node: insufficient nvidia.com/gpu",
            id="only an amount of 0",
        ),
    ],
)
def test_the_resources_of_the_same_domain_are_named(explain, wanted, offered, ending):
    assert explain(node(offered), UNRELATED_CLASS, with_limit(wanted)).endswith(f"{ending}\n")


def test_no_other_resource_is_named_if_a_node_has_the_requested_one(explain):
    cordoned = node({"nvidia.com/gpu": "4"}, "n2") | {"spec": {"unschedulable": True}}
    text = explain(node(MIG), cordoned, UNRELATED_CLASS, with_limit("nvidia.com/gpu"))
    assert "nodes offer" not in text


def test_resources_are_named_in_files_without_classes(explain):
    assert "nodes offer nvidia.com/mig-1g.5gb" in explain(node(MIG), with_limit("nvidia.com/a"))


def test_a_cluster_that_drops_the_field_gets_the_resources_and_the_template(explain):
    header = snapshot_header(dropsExtendedResources=True)
    text = explain(header, node(MIG), with_limit("nvidia.com/gpu.shared"))
    assert "nodes offer nvidia.com/mig-1g.5gb" in text
    assert "kind: ResourceClaimTemplate" in text


def test_a_new_class_stays_a_choice_beside_a_driver_of_the_domain(explain):
    text = explain(node(MIG), CARDS, nvidia_class("gpu"), with_limit("nvidia.com/whole"))
    assert text.endswith("for the devices of a DRA driver, create such a class\n")


@pytest.mark.parametrize(("published", "helps"), [("stick", True), ("fuse", False)])
def test_a_new_class_stays_a_choice_if_a_host_set_has_the_name(explain, published, helps):
    objects = [node({"devic.es/kvm": "1"}), UNRELATED_CLASS, host_slice(published)]
    text = explain(*objects, with_limit("devic.es/stick"))
    assert "nodes offer devic.es/kvm" in text
    assert ("create such a class" in text) is helps


# -- a class without extendedResourceName ----------------------------------------------------------


@pytest.mark.parametrize(
    "offered", [{}, {"nvidia.com/gpu": "0"}], ids=["new node", "former plugin"]
)
def test_a_class_without_a_resource_name_needs_the_field_or_a_claim(explain, offered):
    objects = [node(offered), CARDS, with_limit("nvidia.com/gpu")]
    text = explain(*objects, nvidia_class("gpu"))
    assert "set that field, or use a ResourceClaim" in text
    assert "before 1.36 may have dropped it" in text
    assert "node n1 has devices" in explain(
        *objects, backing(nvidia_class("gpu"), "nvidia.com/gpu")
    )


def test_an_older_cluster_is_blamed_if_the_class_was_applied_with_the_field(explain):
    sent = json.dumps({"spec": {"extendedResourceName": "nvidia.com/gpu"}})
    annotations = {"kubectl.kubernetes.io/last-applied-configuration": sent}
    device_class = builders.device_class(NVIDIA, NVIDIA, annotations=annotations)
    text = explain(node(), device_class, with_limit("nvidia.com/gpu"))
    assert "a cluster before 1.36 drops that field, so apply or upgrade the class again" in text
    assert "set that field" not in text


# -- a missing class with the name of a driver -----------------------------------------------------

IMPLICIT = with_limit(f"deviceclass.resource.kubernetes.io/{NVIDIA}")
ALTERNATIVES = {
    "name": "r",
    "firstAvailable": [
        {"name": "a", "deviceClassName": "fpga"},
        {"name": "b", "deviceClassName": NVIDIA},
    ],
}
WAITING_FOR_CLASS = {
    "the driver has no class": with_claim(NVIDIA),
    "the driver has another class": [*with_claim(NVIDIA), nvidia_class("mig")],
    "a subrequest": with_claim(ALTERNATIVES),
    "the class's implicit resource": [IMPLICIT],
}


@pytest.mark.parametrize("case", WAITING_FOR_CLASS)
def test_reinstalling_a_drivers_classes_comes_before_creating_one(explain, case):
    text = explain(node(), CARDS, UNRELATED_CLASS, *WAITING_FOR_CLASS[case])
    assert "create one" in text.partition(REINSTALL)[2]


def test_reinstalling_is_advised_for_the_usual_resource_of_a_driver(explain):
    assert REINSTALL in explain(node(), CARDS, UNRELATED_CLASS, with_limit("nvidia.com/gpu"))


def test_the_reinstalled_class_ends_the_wait(explain, doctor):
    objects = [node(), CARDS, nvidia_class("gpu"), *with_claim(NVIDIA)]
    assert "node n1 has devices" in explain(*objects)
    assert doctor(*objects) == {}


def test_a_misspelt_class_is_not_reinstalled(explain):
    text = explain(node(), CARDS, nvidia_class("gpu"), *with_claim("gpu.nvidai.com"))
    assert f"did you mean {NVIDIA}?" in text
    assert REINSTALL not in text


@pytest.mark.parametrize("case", WAITING_FOR_CLASS)
def test_doctor_warns_if_pods_wait_for_the_class_of_a_driver(doctor, case):
    finding = doctor(node(), CARDS, UNRELATED_CLASS, *WAITING_FOR_CLASS[case])["class-missing"]
    assert finding["severity"] == "warning"
    assert finding["object"] == f"DeviceClass {NVIDIA}"
    assert finding["text"].endswith("ml/p")
    assert finding["fix"].startswith(REINSTALL)


ALLOCATED = builders.allocated(builders.result(NVIDIA, "n1", "gpu-1"), pods={"p": "uid"})
NOT_WAITING_FOR_CLASS = {
    "no pod uses the claim": [with_claim(NVIDIA)[0], with_limit("example.com/other")],
    "the claim is allocated": with_claim(NVIDIA, ALLOCATED),
    "the pod has a node": with_claim(NVIDIA, nodeName="n1"),
    "no driver has that name": with_claim("mig.nvidia.com"),
    "the pod is new": [
        with_claim(NVIDIA)[0],
        pod(builders.pod_spec(builders.from_claim("c")), creationTimestamp="9000-01-01T00:00:00Z"),
    ],
}


@pytest.mark.parametrize("case", NOT_WAITING_FOR_CLASS)
def test_doctor_does_not_otherwise_ask_for_a_class(doctor, case):
    findings = doctor(node(), CARDS, UNRELATED_CLASS, *NOT_WAITING_FOR_CLASS[case])
    assert "class-missing" not in findings


def test_doctor_misses_no_class_in_files_without_classes(doctor):
    assert "class-missing" not in doctor(node(), CARDS, *with_claim(NVIDIA))


# -- a host set without devices --------------------------------------------------------------------

UNPLUGGED = {
    "beside another set": [host_slice("fuse"), set_class("stick")],
    "the only set": [host_slice(), set_class("stick")],
    "a renamed driver": [host_slice("fuse", driver="h.io"), set_class("stick", "h.io")],
}
NOT_UNPLUGGED = {
    "another condition is false": [
        host_slice("stick"),
        set_class("stick", condition=f" && device.attributes['{HOST}'].serial == '2'"),
    ],
    "a vendor's attribute of that name": [
        resource_slice("n1", device("d", {"set": "a"}), driver="v.io"),
        set_class("stick", "v.io"),
    ],
}


@pytest.mark.parametrize("case", UNPLUGGED)
@pytest.mark.parametrize(
    "waiting", [with_claim("host-stick"), [with_limit("devic.es/stick")]], ids=["claim", "limit"]
)
def test_a_set_without_devices_points_to_the_hardware(explain, case, waiting):
    text = explain(node(), *UNPLUGGED[case], *waiting)
    assert "no node has a device of the set stick; check that the hardware is plugged in" in text
    assert "dra host list" in text
    assert "selector" not in text


@pytest.mark.parametrize("case", UNPLUGGED)
def test_doctors_note_on_an_empty_set_points_to_the_hardware(doctor, case):
    note = doctor(node(), *UNPLUGGED[case])["class-empty"]
    assert note["severity"] == "info"
    assert "dra host list" in note["fix"]


def test_without_a_slice_of_its_driver_a_set_also_points_to_the_driver(explain):
    text = explain(node(), CARDS, set_class("stick"), *with_claim("host-stick"))
    assert "no node has a device of the set stick; make sure that the driver runs" in text


@pytest.mark.parametrize("case", NOT_UNPLUGGED)
def test_other_empty_classes_keep_the_advice_on_their_selector(explain, doctor, case):
    objects = [node(), *NOT_UNPLUGGED[case], *with_claim("host-stick")]
    assert "no device belongs to the class: its selector" in explain(*objects)
    assert "correct the selector" in doctor(*objects)["class-empty"]["fix"]


# -- a class without a driver ----------------------------------------------------------------------


@pytest.mark.parametrize(
    ("nodes", "resource"),
    [
        pytest.param([node()], "devic.es/stick", id="the class's resource"),
        pytest.param([node()], "deviceclass.resource.kubernetes.io/host-stick", id="implicit"),
        pytest.param([node({"devic.es/stick": "0"})], "devic.es/stick", id="a former plugin"),
    ],
)
def test_a_pod_with_a_limit_waits_for_the_driver_of_its_class(doctor, nodes, resource):
    findings = doctor(*nodes, set_class("stick"), with_limit(resource))
    assert findings["driver-nowhere"]["text"].count("ml/p") == 1


@pytest.mark.parametrize(
    "objects",
    [
        pytest.param([node(), node({"devic.es/stick": "1"}, "n2")], id="a device plugin has it"),
        pytest.param([], id="the nodes are not known"),
        pytest.param([node(), host_slice("fuse")], id="the driver runs"),
    ],
)
def test_a_pod_with_a_limit_may_need_no_further_driver(doctor, objects):
    findings = doctor(*objects, set_class("stick"), with_limit("devic.es/stick"))
    assert "driver-nowhere" not in findings
