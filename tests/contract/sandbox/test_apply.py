"""``Sandbox.apply`` reads what kubectl reads, and the objects that Python programs have."""

from datetime import UTC, datetime

import kopf
import pytest
from kubernetes import client

from dra_core.errors import InvalidValue
from dra_sandbox import pytest_plugin

CLASS = """
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: a}
spec:
  config:
    - opaque:
        driver: a.example.com
        parameters: {pci: 0000:17:00.0, since: 2026-01-01T00:00:00Z, shared: y}
"""
MODEL = client.V1ConfigMap(
    api_version="v1",
    kind="ConfigMap",
    metadata=client.V1ObjectMeta(name="model", generate_name="a-"),
    data={"snake_case": "1"},
)


@pytest.fixture(scope="module")
def sandbox(request):
    with pytest_plugin.running(request) as sandbox:
        yield sandbox


@pytest.mark.parametrize("encoding", [None, "utf-8-sig", "utf-16"])
def test_unquoted_values_are_those_of_kubectl(sandbox, encoding, tmp_path):
    (tmp_path / "a.yaml").write_text(CLASS, encoding)
    (applied,) = sandbox.apply(tmp_path if encoding else CLASS)
    parameters = applied["spec"]["config"][0]["opaque"]["parameters"]
    assert parameters == {"pci": "0000:17:00.0", "since": "2026-01-01T00:00:00Z", "shared": True}


def test_of_a_duplicate_key_the_last_value_counts(sandbox):
    with pytest.warns(UserWarning, match="line 10: duplicate key 'metadata'") as caught:
        (applied,) = sandbox.apply(CLASS + "metadata: {name: b}")
    assert applied["metadata"]["name"] == "b"
    assert caught[0].filename == __file__


def test_a_model_and_then_the_listed_objects(sandbox):
    (applied,) = sandbox.apply(MODEL)
    assert (applied["metadata"]["generateName"], applied["data"]) == ("a-", {"snake_case": "1"})
    listed = sandbox.objects("configmaps")
    for item in listed:
        item["data"] = {"changed": "yes"}
    sandbox.apply(listed)
    assert sandbox.get("ConfigMap", "model")["data"] == {"changed": "yes"}


def test_a_spec_of_kopf_with_a_time(sandbox):
    taint = {"key": "a", "effect": "None", "timeAdded": datetime(2026, 1, 1, tzinfo=UTC)}
    spec = kopf.Body({"spec": {"taint": taint}}).spec
    rule = {"apiVersion": "resource.k8s.io/v1", "kind": "DeviceTaintRule", "spec": spec}
    (applied,) = sandbox.apply(rule | {"metadata": client.V1ObjectMeta(name="a")})
    assert applied["spec"]["taint"]["timeAdded"] == "2026-01-01T00:00:00Z"


def test_the_string_data_of_a_secret_becomes_its_data(sandbox):
    head = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a"}}
    (applied,) = sandbox.apply(
        head | {"data": {"a": "eA==", "b": "eA=="}, "stringData": {"b": "y"}}
    )
    assert (applied["data"], applied.get("stringData")) == ({"a": "eA==", "b": "eQ=="}, None)


@pytest.mark.parametrize(
    ("source", "message"),
    [
        (MODEL.to_dict(), "sanitize_for_serialization"),
        (client.V1ConfigMap(data={"a": "b"}), "needs apiVersion, kind and metadata.name"),
        ({"spec": {1, 2}}, "of type set"),
        (None, "of type NoneType"),
        ("a: [\n", "is not valid YAML: line 2"),
    ],
)
def test_what_cannot_be_applied_is_named(sandbox, source, message):
    with pytest.raises(InvalidValue, match=message):
        sandbox.apply(source)


def test_an_empty_string_is_not_the_current_directory(sandbox, tmp_path, monkeypatch):
    (tmp_path / "a.yaml").write_text(CLASS.replace("name: a", "name: unwanted"))
    monkeypatch.chdir(tmp_path)
    with pytest.raises(InvalidValue, match="cannot apply an empty string"):
        sandbox.apply("")
    assert "unwanted" not in [item["metadata"]["name"] for item in sandbox.objects("deviceclasses")]
