"""Applies what ``dra lint`` and ``dra explain`` propose, and expects what the user meant."""

import json
import re

import pytest
import yaml

from dra_core.workloads.workloads import reduced_pod
from dra_testing.objects import builders
from dra_testing.objects.builders import resource, resource_slice
from dra_testing.programs.command_line import dra

DRIVER = "gpu.example.com"
MEMORY = f'device.capacity["{DRIVER}"].memory'
ATTRIBUTES = f'device.attributes["{DRIVER}"]'
VERSION = f"{ATTRIBUTES}.firmware"


def gpu(name, memory, firmware):
    attributes = {"firmware": {"version": firmware}, "model": {"string": name}}
    return {"name": name, "attributes": attributes, "capacity": {"memory": {"value": memory}}}


SLICE = resource_slice(
    "node-1", gpu("s", "16Gi", "1.9.0"), gpu("m", "40Gi", "1.10.0"), gpu("l", "80Gi", "2.0.0")
)
READY = {"allocatable": {"pods": "9"}, "conditions": [{"type": "Ready", "status": "True"}]}
NODE = resource("Node", "node-1", {}, "v1", status=READY, labels={"kubernetes.io/hostname": "one"})
CLUSTER = (NODE, SLICE, resource("DeviceClass", "gpu", {}))


def run(command, *objects):
    return dra(*command.split(), "-f", "-", stdin="\n---\n".join(map(json.dumps, objects)))


def claim(name="c", expression="true", **fields):
    exactly = {"selectors": builders.selectors(expression), **fields}
    return builders.claim(name, builders.request("r", "gpu", **exactly))


def template(name, **metadata):
    return resource("ResourceClaimTemplate", name, {"spec": claim()["spec"]}, **metadata)


def pod(field="resourceClaimName", name="c"):
    container = {"name": "app", "image": "a", "resources": {"claims": [{"name": "gpu"}]}}
    spec = {"resourceClaims": [{"name": "gpu", field: name}], "containers": [container]}
    return resource("Pod", "p", spec, "v1")


def lint(*objects, flags=""):
    findings = run(f"lint -o json {flags}", *objects).json()["findings"]
    return "\n".join(finding["message"] for finding in findings)


def explain(*objects):
    return run("explain p", *CLUSTER, *objects).out


def runs(*objects):
    return run("simulate", *CLUSTER, *objects).status == 0


def selected(expression):
    done = dra("cel", expression, "-o", "json", "-f", "-", stdin=json.dumps(SLICE))
    assert done.status == 0, done.out
    return "".join(device["device"] for device in done.json()["devices"] if device["match"])


def followed(advice, expression):
    for old, new in re.findall(r"replace (.+?) with (.+?\) [<>=!]+ 0)", advice):
        expression = expression.replace(old, new)
    return expression


MEANT = {"<": "s", "<=": "sm", ">": "l", ">=": "ml", "==": "m", "!=": "sl"}


@pytest.mark.parametrize("operator", MEANT)
@pytest.mark.parametrize(
    "amount", ['quantity("40Gi")', "'40960Mi'", 40 * 2**30, "4.294967296e10", f"40 * {2**30}"]
)
def test_a_corrected_comparison_keeps_its_operator_and_amount(operator, amount):
    written = f"{MEMORY} {operator} {amount}"
    corrected = followed(lint(claim(expression=written)), written)
    assert lint(claim(expression=corrected)) == ""
    assert selected(corrected) == MEANT[operator]


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        (f'"40Gi" <= {MEMORY}', "ml"),
        (f'quantity("40Gi") > {MEMORY}', "s"),
        (f'{MEMORY} > "16Gi" && {MEMORY} < "80Gi"', "m"),
        (f'"é<" != "" && // a > b\n!({MEMORY} >= "40Gi")', "s"),
        (f'true ? {MEMORY} >= "80Gi" : false', "l"),
        (f'["40Gi"].all(x, {MEMORY} < x)', "s"),
        (f'device.capacity["{DRIVER}"].?memory.orValue(quantity("0")) > "40Gi"', "l"),
        (f'{VERSION} >= semver("1.10.0")', "ml"),
        (f'{VERSION} >= semver("1.10")', "ml"),
        (f"semver('v2') > {VERSION}", "sm"),
    ],
)
def test_lint_and_explain_correct_a_comparison_anywhere_in_a_selector(written, meant):
    wrong = claim(expression=written)
    assert selected(followed(lint(wrong), written)) == meant
    assert selected(followed(explain(wrong, pod()), written)) == meant


def test_the_selector_of_a_maintenance_is_corrected_too():
    written = f'{MEMORY} < "40Gi"'
    spec = {"devices": [{"driver": DRIVER, "expression": written}]}
    advice = lint(resource("DeviceMaintenance", "m", spec, "dragoman.internal/v1alpha1"))
    assert selected(followed(advice, written)) == "s"


@pytest.mark.parametrize("rest", ["+ 1 > 2", 'in ["4Gi"]', "> true", '> "16GB"', '> quantity("x")'])
def test_no_comparison_is_proposed_that_would_not_work(rest):
    advice = lint(claim(expression=f"{MEMORY} {rest}"))
    assert "does not compile" in advice
    assert "replace " not in advice
    assert "memory.compareTo" not in advice


@pytest.mark.parametrize(
    ("typed", "meant"), [("=>", "ml"), ("=<", "sm"), ("=", "m"), ("===", "m"), ("!==", "sl")]
)
def test_a_mistyped_operator_keeps_its_meaning(typed, meant):
    written = f'{MEMORY}.compareTo(quantity("40Gi")) {typed} 0'
    proposed = lint(claim(expression=written)).rpartition("; use ")[2]
    assert selected(written.replace(typed, proposed)) == meant


@pytest.mark.parametrize("version", ["1.34", "1.38"])
@pytest.mark.parametrize(
    ("field", "rest"),
    [
        ("device.attributes.model", ' == "l"'),
        ("device.capacity.memory", '.isGreaterThan(quantity("40Gi"))'),
        ("memory", '.isGreaterThan(quantity("40Gi"))'),
    ],
)
def test_a_field_without_its_domain(version, field, rest):
    advice = lint(claim(expression=field + rest), flags=f"--kubernetes-version={version}")
    proposed = advice.split()[-1].replace("DRIVER", DRIVER).replace("NAME", field.split(".")[-1])
    assert selected(proposed + rest) == "l"


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        (f'{VERSION} >= "1.10.0"', "ml"),
        (f"'1.10' > {VERSION}", "s"),
        (f'{VERSION} > "1.9.0" && {VERSION} < "2.0.0"', "m"),
    ],
)
def test_a_version_that_is_ordered_like_a_string(written, meant):
    advice = explain(claim(expression=written), pod())
    assert selected(followed(advice, written)) == meant
    assert "would fit with " in advice


@pytest.mark.parametrize("value", ['"latest"', 'semver("latest")'])
def test_no_comparison_is_proposed_with_a_text_that_is_not_a_version(value):
    advice = explain(claim(expression=f"{VERSION} >= {value}"), pod())
    assert "a version" in advice
    assert "compareTo" not in advice


@pytest.mark.parametrize("rest", ['in ["40Gi"]', '+ quantity("1Gi") == quantity("41Gi")'])
def test_another_operator_on_a_quantity_leads_to_its_methods(rest):
    assert ".compareTo(quantity(" in lint(claim(expression=f"{MEMORY} {rest}"))


def test_an_amount_that_is_looked_up_among_the_attributes():
    advice = lint(claim(expression=f'{ATTRIBUTES}.memory >= quantity("40Gi")'))
    assert "read amounts from device.capacity" in advice


def test_a_version_that_is_equated_with_a_string():
    written = f'{VERSION} == "1.10.0"'
    advice = explain(claim(expression=written), pod())
    new, old = re.search(r"would fit with (\S+) instead of (\S+)", advice).groups()
    assert lint(claim(expression=written.replace(old, new))) == ""
    assert selected(written.replace(old, new)) == "m"


def test_a_guard_covers_all_alternatives_of_a_selector():
    other = resource_slice(
        "node-1", {"name": "x", "attributes": {"lanes": {"int": 8}}}, driver="z.io"
    )
    written = 'device.attributes["z.io"].lanes == 4 || device.attributes["z.io"].lanes == 8'
    advice = explain(other, claim(expression=written), pod())
    proposed = re.search(r"would fit with (.*) around the selector", advice)[1]
    assert runs(other, claim(expression=proposed.replace("…", written)), pod())


@pytest.mark.parametrize("others", [[], [claim("one-gpu2"), template("one-gpu3")]])
@pytest.mark.parametrize(
    ("field", "existing"), [("resourceClaimName", template), ("resourceClaimTemplateName", claim)]
)
def test_a_claim_and_a_template_that_are_mixed_up(field, existing, others):
    objects = [existing("one-gpu"), *others]
    wrong = pod(field, "one-gpu")
    simulated = run("simulate", *CLUSTER, *objects, wrong)
    for advice in (explain(*objects, wrong), lint(*objects, wrong), simulated.out):
        assert "create it" not in advice
        assert runs(*objects, pod(re.search(r"use (resourceClaim\w+)", advice)[1], "one-gpu"))


def test_a_misspelt_template_in_the_field_for_a_claim():
    objects = [template("one-gpu"), claim("my-gpu")]
    proposed = re.search(r"did you mean (\w+): (.*?)\?", explain(*objects, pod(name="one-gpus")))
    assert runs(*objects, pod(*proposed.groups()))


def test_objects_that_the_pod_cannot_use_are_not_proposed():
    generated = claim("web-gpu-x7k2p")
    owner = {"apiVersion": "v1", "kind": "Pod", "name": "web", "uid": "1"}
    generated["metadata"]["ownerReferences"] = [owner]
    elsewhere = template("web-gpu", namespace="other")
    assert "; create it" in explain(generated, elsewhere, pod(name="web-gpu"))


def test_the_selector_that_replaces_a_node_name_matches_the_node():
    pinned = pod()
    pinned["spec"]["nodeName"] = "node-1"
    key, value = re.search(r"nodeSelector: \{(\S+): (\S+)\}", explain(claim(), pinned)).groups()
    corrected = pod()
    corrected["spec"]["nodeSelector"] = {key: value}
    assert runs(claim(), corrected)


def test_a_field_beside_subrequests_is_moved_into_them():
    subrequest = {"name": "a", "deviceClassName": "gpu"}
    request = {"name": "r", "firstAvailable": [subrequest], "count": 2}
    written = resource("ResourceClaim", "c", {"devices": {"requests": [request]}})
    assert lint(written) == "unknown field, move it into each item of 'firstAvailable'"
    subrequest["count"] = request.pop("count")
    assert lint(written) == ""


@pytest.mark.parametrize(
    ("typed", "existing"),
    [("resourceClaimTemplate", template), ("claimTemplateName", template), ("claimName", claim)],
)
def test_a_misspelt_field_keeps_its_kind(typed, existing):
    proposed = re.search(r"did you mean '(\w+)'", lint(existing("c"), pod(typed)))[1]
    assert runs(existing("c"), pod(proposed))


def test_a_field_that_belongs_below_exactly():
    request = {"name": "r", "deviceClassName": "gpu"}
    written = resource("ResourceClaim", "c", {"devices": {"requests": [request]}})
    outer, inner = re.search(r"did you mean '(\w+)\.(\w+)'", lint(written)).groups()
    request[outer] = {inner: request.pop("deviceClassName")}
    assert runs(written, pod())


def test_a_claim_that_no_container_uses():
    written = pod()
    resources = written["spec"]["containers"][0]["resources"]
    resources.clear()
    resources |= yaml.safe_load(re.search(r"add resources\.(.*) to a", lint(claim(), written))[1])
    assert written == pod()


def test_the_proposed_toleration_gets_the_reserved_device():
    taints = [{"key": "a.io/team", "value": "ml", "effect": "NoSchedule"}]
    reserved = resource_slice("node-1", {"name": "x", "taints": taints}, driver="z.io")
    selector = 'device.driver == "z.io"'
    advice = explain(reserved, claim(expression=selector), pod())
    toleration = yaml.safe_load(re.search(r"the toleration (\{.*?\})", advice)[1])
    assert runs(reserved, claim(expression=selector, tolerations=[toleration]), pod())


def test_the_version_and_gate_that_are_named_for_includes_accept_it():
    written = claim(expression=f'{ATTRIBUTES}.model.includes("l")')
    advice = lint(written, flags="--kubernetes-version=1.35")
    version, gate = re.search(r"Kubernetes (\S+) or newer .* gate (\w+)", advice).groups()
    assert lint(written, flags=f"--kubernetes-version={version} --feature-gates={gate}=true") == ""


BINDING = {"name": "a", "bindingConditions": ["A"], "bindingFailureConditions": ["B"]}


@pytest.mark.parametrize(
    ("version", "written", "gates"),
    [
        (
            "1.37",
            claim(derivedAttributes=[{"name": "d/n", "expression": "1"}]),
            {"DRADerivedAttributes"},
        ),
        (
            "1.35",
            claim(capacity={"requests": {"a": "1"}}, tolerations=[{"operator": "Exists"}]),
            {"DRAConsumableCapacity", "DRADeviceTaints"},
        ),
        ("1.35", resource_slice("n", BINDING), {"DRADeviceBindingConditions"}),
        (
            "1.37",
            resource_slice("n", {"name": "a", "attributes": {"a.io/b": {"ints": [1]}}}),
            {"DRAListTypeAttributes"},
        ),
    ],
)
def test_the_named_feature_gates_keep_the_dropped_fields(version, written, gates):
    flags = f"--kubernetes-version={version}"
    assert set(re.findall(r"DRA\w+", lint(written, flags=flags))) == gates
    enabled = ",".join(f"{gate}=true" for gate in gates)
    assert "drops" not in lint(written, flags=f"{flags} --feature-gates={enabled}")


@pytest.mark.parametrize("saved", [dict, reduced_pod])
@pytest.mark.parametrize(
    ("status", "cause"),
    [
        ({"reason": "UnexpectedAdmissionError", "message": "no device. "}, "Error: no device; its"),
        ({"reason": "Evicted"}, "says: Evicted; its"),
        ({"message": "a\x1b[2Jb"}, r"says: a\x1b[2Jb; its"),
        ({}, "has ended (Failed); its devices"),
    ],
)
def test_a_pod_that_the_kubelet_rejected_shows_the_cause(saved, status, cause):
    assert cause in explain(saved(pod() | {"status": {"phase": "Failed", **status}}))
