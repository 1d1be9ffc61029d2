"""``dra lint`` on a whole repository."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
import yaml

from dra_testing.objects import builders
from dra_testing.objects.builders import device_class, resource, resource_slice
from dra_testing.programs.command_line import CASES, dra, write
from testcluster.repository import REPOSITORY

OWN = "dragoman.internal/v1alpha1"


@pytest.fixture(autouse=True)
def _in_repository(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def files(**contents):
    """``dev_a`` is ``dev/a.yaml``."""
    for name, objects in contents.items():
        write(Path(f"{name.replace('_', '/')}.yaml"), *objects)


def lint(*arguments):
    return dra("lint", "-ojson", *(arguments or ["."])).json()["findings"]


def codes(*arguments):
    return [(found["file"], found["type"]) for found in lint(*arguments)]


def line_of(found):
    return Path(found["file"]).read_text().splitlines()[found["line"] - 1]


def claim(name="c", request="r", of="gpu", namespace=None, **exactly):
    return builders.claim(name, builders.request(request, of, **exactly), namespace=namespace)


def pod_spec(used="gpu", request=None, **source):
    container = {"name": "c", "resources": {"claims": [{"name": used, "request": request}]}}
    entry = {"name": "gpu", **(source or {"resourceClaimName": "c"})}
    return {"resourceClaims": [entry], "containers": [container]}


def pod(**options):
    return resource("Pod", "p", pod_spec(**options), "v1")


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("class-not-in-files.yaml", []),
        ("kustomize-patch", []),
        ("kustomize-patch/prod/p.yaml", []),
        ("own-crd.yaml", ["did you mean 'driver'?", "does not compile"]),
        ("template-one-spec.yaml", ["did you mean 'spec.spec.devices'?"]),
        ("template-named-as-claim.yaml", ["use resourceClaimTemplateName"]),
    ],
)
def test_cases(name, expected):
    found = lint(CASES / name)
    assert len(found) == len(expected)
    assert all(text in item["message"] for text, item in zip(expected, found, strict=True))


@pytest.mark.parametrize(
    "arguments", [["."], [".", "dev", "dev/a.yaml"], ["dev/a.yaml", "prod/a.yaml"]]
)
def test_a_finding_is_in_its_own_file_and_appears_once(arguments):
    files(dev_a=[claim(tolerations=[{"value": "v"}])], prod_a=[claim()])
    Path("link.yaml").symlink_to("dev/a.yaml")
    assert codes(*arguments) == [("dev/a.yaml", "empty-key")]


def test_a_name_means_the_object_in_the_nearest_file():
    files(dev_claim=[claim(request="small")], dev_pod=[pod(request="small")])
    files(prod_claim=[claim(request="big")], prod_apps_pod=[pod(request="small")])
    files(other_pod=[pod(request="big")])
    assert codes() == [("prod/apps/pod.yaml", "unknown-request")]


def test_each_folder_can_have_its_own_pools_and_classes():
    selectors = [{"cel": {"expression": "device.attributes['a.io'].x == 1"}}]
    own = resource_slice("n", {"name": "d", "attributes": {"x": {"int": 1}}}, driver="a.io")
    files(dev_a=[own, device_class("gpu", "a.io"), claim(selectors=selectors)])
    files(prod_a=[resource_slice("n", {"name": "d"}, driver="a.io"), device_class("gpu", "a.io")])
    files(prod_b=[claim(selectors=selectors)], test_a=[resource_slice("n", driver="a.io", count=2)])
    assert codes() == [("prod/b.yaml", "selector-error"), ("test/a.yaml", "invalid-pool")]


def test_slices_of_a_sibling_folder_do_not_judge_selectors():
    selectors = [{"cel": {"expression": "device.attributes['a.io'].x == 1"}}]
    files(dev_a=[resource_slice("n", {"name": "d"}, driver="a.io")])
    files(prod_a=[device_class("gpu", "a.io"), claim(selectors=selectors)])
    assert codes() == []
    assert [item["type"] for item in lint("dev/a.yaml", ".")] == ["selector-error"]


@pytest.mark.parametrize(
    ("api", "kind", "fields"),
    [
        ("apps/v1", "deployment", ["kind"]),
        ("v1", "Deployment", ["apiVersion"]),
        ("a.io/v1", "Job", []),
    ],
)
def test_a_workload_of_a_kind_or_version_that_does_not_exist(api, kind, fields):
    files(a=[resource(kind, "w", {"template": {"spec": {"resourceClaims": []}}}, api)])
    assert [item["field"] for item in lint()] == fields


def test_what_is_not_in_a_tree_is_unknown():
    files(classes_a=[device_class("nic.example.com", "nic.example.com")])
    files(
        testdata_a=[
            resource_slice("n", {"name": "d", "taints": [{"key": "a", "effect": "NoSchedule"}]})
        ]
    )
    tolerations = [{"key": "b", "operator": "Exists"}]
    files(apps_a=[claim(of="gpu.example.com", tolerations=tolerations, adminAccess=True)])
    files(apps_b=[pod(resourceClaimName="from-a-chart")], apps_c=[claim(of="nic.exmaple.com")])
    assert codes() == [("apps/c.yaml", "unknown-class")]


def test_a_template_that_a_controller_creates():
    domain = resource(
        "ComputeDomain", "d", {"channel": {"resourceClaimTemplate": {"name": "t"}}}, "a.io/v1"
    )
    other = resource("ResourceClaimTemplate", "tt", {"spec": claim()["spec"]})
    files(a=[domain, other, pod(resourceClaimTemplateName="t")])
    assert codes("a.yaml") == []


@pytest.mark.parametrize(
    "entry", ["patches: [{path: ../p/a.yaml}]", "patchesStrategicMerge: [../p/a.yaml]"]
)
def test_patches_and_templates_are_left_out_and_named(entry):
    files(prod_kustomization=[entry], p_a=[pod(used="other")], p_b=[pod(used="other")])
    files(chart_Chart=["name: a"], chart_templates_a=["{{ if }}"])
    for name in ("node_modules/a.yaml", "vendor/modules.txt", "vendor/a.yml", "a.tmpl.yaml"):
        write(Path(name), "[${A}")
    done = dra("lint", ".")
    assert (done.status, [row.split(":")[0] for row in done.rows]) == (1, ["p/b.yaml"])
    assert "p/a.yaml: patches of kustomize are not checked" in done.err
    assert "chart/templates/a.yaml: templates of Helm are not checked" in done.err


@pytest.mark.parametrize(
    ("kind", "path"),
    [
        ("JobSet", "replicatedJobs[0].template.spec.template.spec"),
        ("LeaderWorkerSet", "leaderWorkerTemplate.workerTemplate.spec"),
        ("MPIJob", "mpiReplicaSpecs.Worker.template.spec"),
        ("RayCluster", "workerGroupSpecs[0].template.spec"),
        ("InferenceService", "predictor"),
    ],
)
def test_pod_specs_in_any_kind(kind, path):
    def found(spec):
        for name in reversed(path.split(".")):
            spec = {name.removesuffix("[0]"): [spec] if name.endswith("]") else spec}
        files(a=[resource(kind, "w", spec, "example.com/v1"), claim()])
        return [(f["field"].removeprefix(f"spec.{path}."), line_of(f).strip()) for f in lint()]

    assert (
        found(pod_spec()) == found({"containers": [{"resources": {"limits": {"a": "?*"}}}]}) == []
    )
    at = "containers[0].resources.claims[0]"
    assert found(pod_spec(used="gup")) == [(f"{at}.name", '"name": "gup",')]
    assert found(pod_spec(request="x")) == [(f"{at}.request", '"request": "x"')]
    assert found({"resourceClaim": [], "containers": []})[0][0] == "resourceClaim"


def test_a_misspelt_field_of_a_pod_is_one_finding():
    files(a=[pod(resourceClaimTemplate="t")])
    assert codes() == [("a.yaml", "UnknownField")]


def test_a_version_that_is_not_served_by_default():
    files(a=[claim() | {"apiVersion": "resource.k8s.io/v1beta2"}])
    (found,) = lint()
    assert (found["type"], "v1beta2" in line_of(found)) == ("version-not-served", True)
    assert lint(".", "--runtime-config=resource.k8s.io/v1beta2=true") == []
    files(
        a=[resource("ResourceClaim", "c", {"resourceClassName": "a"}, "resource.k8s.io/v1alpha2")]
    )
    assert [(item["level"], item["field"]) for item in lint()] == [("error", "apiVersion")]


WHEN = {"when": {"unhealthy": True}}
ONE = {"devices": [{"node": "a"}]}


@pytest.mark.parametrize(
    ("kind", "spec", "fields"),
    [
        ("DeviceMaintenance", ONE | {"deadline": "2030-01-01T00:00:00Z", "evict": False}, []),
        ("DeviceMaintenance", {"devices": [{}, {"node": None}]}, ["devices[0]", "devices[1].node"]),
        ("DeviceMaintenance", {"device": []}, ["device"]),
        ("DeviceMaintenance", ONE | {"deadline": "1h", "dryRun": "no"}, ["deadline", "dryRun"]),
        ("DeviceMaintenance", ONE | {"maxTerminating": 0}, ["maxTerminating"]),
        ("DeviceMaintenace", ONE, ["kind"]),
        ("DeviceRepairPolicy", WHEN | {"maxUnavailable": "10%", "test": {"template": "t"}}, []),
        ("DeviceRepairPolicy", {"when": {"unhealthy": False}}, ["when"]),
        ("DeviceRepairPolicy", WHEN | {"maxUnavailable": "200%"}, ["maxUnavailable"]),
        (
            "DeviceRepairPolicy",
            WHEN | {"test": {"timeout": "1d"}},
            ["test.timeout", "test.template"],
        ),
        (
            "DeviceRepairPolicy",
            WHEN | {"devices": [{"expression": "1 +"}]},
            ["devices[0].expression"],
        ),
        ("DeviceRepairPolicy", [], ["spec"]),
    ],
)
def test_our_own_kinds(kind, spec, fields):
    files(a=[resource(kind, "m", spec, OWN)])
    own = [found for found in lint() if found["type"] != "unknown-pod-template"]
    assert [found["field"].removeprefix("spec.") for found in own] == fields


@pytest.mark.parametrize("form", ["list", "long list", "long yaml", "array", "stream"])
def test_lines_in_every_form_of_file(form):
    filler = resource("Other", "😀", "x" * (2**20 if "long" in form else 1), "a.io/v1")
    device = {"name": "d", "basic": {"attributes": {"a.io/b": {"strng": "x", "int": 1}}}}
    items = [filler, claim(cuont=1), resource_slice("a", device), claim(count=-1)]
    items[2]["apiVersion"] = "resource.k8s.io/v1beta1"
    whole = {"apiVersion": "v1", "items": items, "kind": "List"}
    parts = {"array": [items], "stream": items}.get(form, [whole])
    text = "\n".join(json.dumps(part, indent="\t") for part in parts)
    Path("a.yaml").write_text(yaml.dump(whole, Dumper=yaml.CSafeDumper) if "yaml" in form else text)
    expected = ["cuont", "strng", "v1beta1", "count"]
    assert all(word in line_of(found) for word, found in zip(expected, lint(), strict=True))


def test_the_hook_for_pre_commit():
    (hook,) = yaml.safe_load((REPOSITORY / ".pre-commit-hooks.yaml").read_text())
    files(deploy_a=[claim()], workflows_ci=["on: push"])
    assert dra(*hook["entry"].split()[1:]).status == 0
    files(deploy_a=[claim(cuont=1)])
    assert dra(*hook["entry"].split()[1:]).status == 1
