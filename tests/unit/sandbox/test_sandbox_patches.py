"""Patches and field ownership; ``test_sandbox_answers.py`` compares them with API servers."""

from __future__ import annotations

from typing import Any

import pytest

from dra_sandbox.apiserver.openapi import Types
from dra_sandbox.apiserver.patches.apply import apply, update
from dra_sandbox.apiserver.patches.errors import ApplyConflict, InvalidPatch
from dra_sandbox.apiserver.patches.merge import json_patch, merge_patch
from dra_sandbox.apiserver.patches.strategic import strategic_merge
from dra_sandbox.apiserver.protobuf import InvalidProtobuf, decode

JSON = dict[str, Any]
CONFIG_MAP, POD = ("", "v1", "ConfigMap"), ("", "v1", "Pod")


@pytest.fixture(scope="module", params=[38, 37, 36])
def types(request: pytest.FixtureRequest) -> Types:
    return Types(request.param)


def config_map(**data: str) -> JSON:
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "data": data}


def owners(obj: JSON) -> dict[str, Any]:
    return {entry["manager"]: entry["fieldsV1"] for entry in obj["metadata"]["managedFields"]}


def test_applying_a_different_value_is_a_conflict_unless_forced(types: Types) -> None:
    first = apply(types, CONFIG_MAP, None, config_map(a="1", b="1"), "one", now="t1")
    with pytest.raises(ApplyConflict, match=r'conflict with "one": .data.a') as conflict:
        apply(types, CONFIG_MAP, first, config_map(a="2"), "two", now="t2")
    assert [cause.field for cause in conflict.value.causes] == [".data.a"]
    second = apply(types, CONFIG_MAP, first, config_map(a="2"), "two", force=True, now="t2")
    assert second["data"] == {"a": "2", "b": "1"}
    assert owners(second) == {"one": {"f:data": {"f:b": {}}}, "two": {"f:data": {"f:a": {}}}}


def test_fields_that_are_no_longer_applied_are_removed_unless_they_have_other_owners(
    types: Types,
) -> None:
    live = apply(types, CONFIG_MAP, None, config_map(a="1", b="1", c="1"), "one", now="t1")
    live = apply(types, CONFIG_MAP, live, config_map(b="1"), "two", now="t2")
    live = apply(types, CONFIG_MAP, live, config_map(a="1"), "one", now="t3")
    assert live["data"] == {"a": "1", "b": "1"}


def test_an_update_takes_the_fields_it_changes_from_their_owners(types: Types) -> None:
    old = types.canonical(CONFIG_MAP, config_map(a="1", b="1"))
    old = update(types, CONFIG_MAP, None, old, "one", now="t1")
    new = update(types, CONFIG_MAP, old, old | {"data": {"a": "2", "b": "1"}}, "two", now="t2")
    assert owners(new) == {"one": {"f:data": {".": {}, "f:b": {}}}, "two": {"f:data": {"f:a": {}}}}


def test_lists_are_merged_by_their_keys_in_the_order_of_the_patch(types: Types) -> None:
    pod = {"spec": {"containers": [{"name": "a", "image": "1"}, {"name": "b", "image": "1"}]}}
    patch = {
        "$setElementOrder/containers": [{"name": "c"}, {"name": "a"}],
        "containers": [{"name": "c", "image": "2"}, {"name": "b", "$patch": "delete"}],
    }
    merged = strategic_merge(types, POD, pod, {"spec": patch})
    assert merged["spec"]["containers"] == [
        {"name": "c", "image": "2"},
        {"name": "a", "image": "1"},
    ]


def test_patches_leave_the_original_as_it_is() -> None:
    original: JSON = {"a": {"b": [1, {"c": 2}]}}
    operations = [
        {"op": "replace", "path": "/a/b/1/c", "value": 3},
        {"op": "add", "path": "/a/b/-", "value": 4},
        {"op": "move", "from": "/a/b/0", "path": "/a/d"},
    ]
    assert json_patch(original, operations) == {"a": {"b": [{"c": 3}, 4], "d": 1}}
    assert merge_patch(original, {"a": {"b": None, "e": {"f": None}}}) == {"a": {"e": {}}}
    assert original == {"a": {"b": [1, {"c": 2}]}}


def test_a_json_patch_may_replace_a_missing_key() -> None:
    """kube-apiserver accepts this, although RFC 6902 does not."""
    operation = {"op": "replace", "path": "/data/x", "value": "1"}
    assert json_patch({"data": {}}, [operation]) == {"data": {"x": "1"}}


def test_a_json_patch_may_test_a_missing_key_for_null() -> None:
    """kube-apiserver accepts this, although RFC 6902 does not."""
    operation = {"op": "test", "path": "/data/y", "value": None}
    assert json_patch({"data": {}}, [operation]) == {"data": {}}


@pytest.mark.parametrize(
    ("operation", "status"),
    [
        ({"op": "test", "path": "/a", "value": 2}, 422),
        ({"op": "remove", "path": "/b"}, 422),
        ({"op": "add", "path": "/b/c", "value": 1}, 422),
        ({"op": "grow", "path": "/a"}, 422),
        ("add", 400),
    ],
)
def test_a_json_patch_that_cannot_be_applied_is_refused(operation: Any, status: int) -> None:
    with pytest.raises(InvalidPatch) as refusal:
        json_patch({"a": 1}, [operation])
    assert refusal.value.status == status


def test_an_object_is_stored_as_go_writes_it_with_defaults(types: Types) -> None:
    container = {"name": "c", "tty": False, "image": None, "resources": {"limits": {"cpu": 0.5}}}
    pod = types.canonical(POD, {"metadata": {"name": "p"}, "spec": {"containers": [container]}})
    assert pod["spec"]["containers"] == [
        {
            "name": "c",
            "imagePullPolicy": "IfNotPresent",
            "resources": {"limits": {"cpu": "500m"}, "requests": {"cpu": "500m"}},
            "terminationMessagePath": "/dev/termination-log",
            "terminationMessagePolicy": "File",
        }
    ]
    assert pod["spec"]["restartPolicy"] == "Always"


def test_unknown_fields_are_dropped_and_returned(types: Types) -> None:
    assert types.pruned(POD, {"spec": {"containers": [{"imagee": "x"}]}, "x": 1}) == (
        {"spec": {"containers": [{}]}},
        ["spec.containers[0].imagee", "x"],
    )


def test_a_namespace_is_decoded_from_protobuf(types: Types) -> None:
    body = (
        b'k8s\x00\n\x0f\n\x02v1\x12\tNamespace\x12\x1b\n\x13\n\x03foo\x12\x00\x1a\x00"\x00*\x002'
        b'\x008\x00B\x00\x12\x00\x1a\x02\n\x00\x1a\x00"\x00'
    )
    namespace = types.canonical(("", "v1", "Namespace"), decode(types, body))
    assert namespace["metadata"]["name"] == "foo"


def test_a_negative_number_is_decoded_from_protobuf(types: Types) -> None:
    generation = b"\x38" + b"\xff" * 9 + b"\x01"
    body = b"k8s\x00\n\x0f\n\x02v1\x12\tNamespace\x12\x0d\n\x0b" + generation
    assert decode(types, body)["metadata"] == {"generation": -1}


def test_protobuf_that_ends_within_a_field_is_refused(types: Types) -> None:
    with pytest.raises(InvalidProtobuf):
        decode(types, b"k8s\x00\n\x0f\n\x02v1\x12\tName")
