"""Our CRDs describe each field once. The code and the admission policies derive from them."""

import copy
import json
import re
import runpy

import pytest
import yaml

from dra_core.repair import repair_policy
from dra_core.repair.repair_progress import STORED_FIELDS
from dra_core.repair.repair_states import Phase, Reason
from dra_operator.repair.record_status import Ending
from dra_testing.objects.builders import resource
from dra_testing.programs.command_line import dra
from dra_testing.repair.record_store import schema_of
from testcluster.repository import REPOSITORY

POLICY = schema_of("devicerepairpolicy")


def fields_of(schema, path=()):
    for name, inner in schema.get("items", schema).get("properties", {}).items():
        yield (*path, name), inner
        yield from fields_of(inner, (*path, name))


@pytest.mark.parametrize("name", ["devicemaintenance", "devicerepairpolicy", "devicerepair"])
def test_each_field_has_a_meaning(name):
    schema = schema_of(name)
    every = [*fields_of(schema["spec"]), *fields_of(schema["status"])]
    assert [path for path, field in every if not field.get("description")] == []


def test_the_stored_keys_of_a_repair_are_those_of_the_crd():
    described = POLICY["status"]["properties"]["repairs"]["items"]["properties"]
    stored = {item.metadata["key"] for item in STORED_FIELDS}
    assert stored | {"driver", "pool", "device", "holds"} == described.keys()
    assert described["phase"]["enum"] == [phase.value for phase in Phase]


def test_what_is_derived_from_the_crds_is_up_to_date():
    generator = runpy.run_path(str(REPOSITORY / "core/generate_crd_fields.py"))
    outdated = [path for path, text in generator["files"]().items() if path.read_text() != text]
    assert not outdated, "run make manifests"


@pytest.mark.parametrize(
    ("path", "kind", "description"),
    [
        ("POLICY.maxUnavailable", "string", "Defaults to 1.5h."),
        ("POLICY.waitTimeout", "string", "How long to wait."),
        ("POLICY.new", "string", "Defaults to 1.5h."),
        ("POLICY.new", "boolean", "Defaults to true."),
        ("POLICY.new", "boolean", "True by default."),
    ],
)
def test_a_description_that_differs_from_the_default_is_refused(path, kind, description):
    generator = runpy.run_path(str(REPOSITORY / "core/generate_crd_fields.py"))
    with pytest.raises(ValueError, match=f"{path}: its description"):
        generator["_field"](path, {"type": kind, "description": description})


def test_the_default_of_a_field_that_does_not_exist_is_refused():
    generator = runpy.run_path(str(REPOSITORY / "core/generate_crd_fields.py"))
    generator["DEFAULTS"]["POLICY.drain.renamed"] = 1
    with pytest.raises(ValueError, match="no CRD has this field"):
        generator["files"]()


def test_a_default_that_is_written_out_changes_nothing_and_the_server_stores_none():
    when = {"taints": [{"key": "k"}], "alerts": [{"name": "A"}], "blind": {"alert": "B"}}
    spec = {"when": when, "drain": {}, "together": {"attributes": ["a"]}}
    spec |= {"repair": {"template": "t"}, "test": {"template": "t"}}
    written = copy.deepcopy(spec)
    count = 0
    for path, field in fields_of(POLICY["spec"]):
        assert "default" not in field
        found = re.search(r"Defaults to (?!all|no )([\w%]+)[.,]", field["description"])
        if found:
            part = written
            for name in path[:-1]:
                part = part[name][0] if isinstance(part[name], list) else part[name]
            part[path[-1]] = yaml.safe_load(found[1])
            count += 1
    assert count >= 18
    plain, full = (
        repair_policy.Spec.read({"metadata": {}, "spec": item}) for item in (spec, written)
    )
    assert plain == full


def test_a_policy_that_no_schema_has_checked_is_refused_in_plain_words():
    spec = {"when": {"taints": [{"key": "k"}]}, "repair": {"template": "t"}, "drain": ["30m"]}
    stored = {"uid": "u", "generation": 1, "resourceVersion": "1"}
    policy = resource("DeviceRepairPolicy", "p", spec, "dragoman.internal/v1alpha1", **stored)
    assert repair_policy.Policy.read(policy).mistake == (
        "a field is missing or has the wrong type; dra lint on the policy names it"
    )
    assert "spec.drain: must be an object" in dra("lint", "-", stdin=json.dumps(policy)).out


def test_the_page_explains_each_reason():
    page = (REPOSITORY / "docs/reference/repair-rules.md").read_text()
    assert [item for item in (*Reason, *Ending) if f"`{item.value}`" not in page] == []
