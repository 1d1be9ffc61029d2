"""``sandbox/record.py`` writes no table of types that lacks the tags of the Go source."""

import json
import runpy

import pytest

from testcluster.repository import REPOSITORY

NAME = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.Thing"
SCHEMA = {"type": "object", "properties": {"size": {"type": "integer"}}}
DOCUMENTS = {"apis": json.dumps({"components": {"schemas": {NAME: SCHEMA}}})}
SOURCE = 'type Thing struct {\n\tSize *int `json:"size,omitempty" protobuf:"varint,3"`\n}\n'


@pytest.fixture
def record(tmp_path, monkeypatch):
    """Records from modules of which only ``apiextensions-api`` has the type."""
    package = tmp_path / "apiextensions-api/pkg/apis/apiextensions/v1"
    package.mkdir(parents=True)
    (package / "types.go").write_text(SOURCE)
    types = runpy.run_path(str(REPOSITORY / "sandbox/record.py"))["types"]
    monkeypatch.setitem(types.__globals__, "module", lambda name, _version: tmp_path / name)
    return lambda version: types(DOCUMENTS, version)["types"]


def test_the_types_of_crds_are_found_in_their_module_of_138(record):
    size = {"type": "integer", "proto": [3], "pointer": True, "omit": "empty"}
    assert record("38.0") == {NAME: {"size": size}}


def test_a_type_without_tags_stops_the_recorder(record):
    with pytest.raises(SystemExit, match=f"found no Go tags for {NAME}"):
        record("37.2")
