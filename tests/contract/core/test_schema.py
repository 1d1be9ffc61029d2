"""Codec, dropped fields and docs follow the recorded documents of the API servers."""

from __future__ import annotations

import json
import os
import runpy
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from dra_core.schema import types
from dra_core.wire import model_codecs
from dra_core.wire.codec import Record
from dra_docs import supported_fields
from testcluster.repository import REPOSITORY

USE = """
import json, sys
from dra_core import wire
from dra_core.schema.servers import server
from dra_core.validation import gates
from dra_docs import supported_fields

def a_class(color):
    head = {"apiVersion": "resource.k8s.io/v1", "kind": "DeviceClass", "metadata": {"name": "a"}}
    return head | {"spec": {"color": color}}

servers = server("1.38"), server("1.39"), server("1.39", {"DRAColors": True})
json.dump([
    wire.write(wire.read(a_class("red")))["spec"],
    [gates.drop_disabled("DeviceClass", a_class("red"), None, s)["spec"] for s in servers],
    [str(p) for p in gates.wrong_types("DeviceClass", a_class(1), server=servers[2])],
    [line for line in supported_fields.page().splitlines() if "color" in line],
], sys.stdout)
"""


def test_the_generated_files_are_up_to_date() -> None:
    generator = runpy.run_path(str(REPOSITORY / "core/generate_schema.py"))
    assert generator["MODULE"].read_text() == generator["source"](), "run `make schema`"
    assert supported_fields.PAGE.read_text() == supported_fields.page(), "run `make schema`"


@pytest.mark.slow
def test_a_field_of_a_new_release_needs_only_its_document(tmp_path: Path) -> None:
    core = shutil.copytree(REPOSITORY / "core", tmp_path / "core")
    document = yaml.safe_load((core / "recorded/1.38.yaml").read_text())
    document["gates"]["DRAColors"] = "off"
    color = {"type": "string", "omit": "empty", "gate": "DRAColors"}
    document["types"]["DeviceClassSpec"]["color"] = color
    (core / "recorded/1.39.yaml").write_text(yaml.safe_dump(document))
    subprocess.run([sys.executable, core / "generate_schema.py"], check=True)

    environment = os.environ | {"PYTHONPATH": f"{core}:{REPOSITORY / 'tools'}"}
    assert json.loads(subprocess.check_output([sys.executable, "-c", USE], env=environment)) == [
        {"color": "red"},
        [{}, {}, {"color": "red"}],
        ["spec.color: must be a string, not the number 1"],
        ["| `spec` | `color` | DRAColors | no | no | no | no | no | off |"],
    ]


def without_attribute(shape: Any, codec: Any, path: str) -> Iterator[str]:
    while hasattr(shape, "item"):
        shape, codec = shape.item, codec.item
    if isinstance(codec, Record) and codec is not model_codecs.METADATA:
        codecs = {field.json_name: field.codec for field in codec.fields}
        for name, field in shape.fields.items():
            at = f"{path}.{name}"
            yield from without_attribute(field.shape, codecs[name], at) if name in codecs else [at]


def test_the_dataclasses_have_all_fields_but_removed_and_alpha_ones() -> None:
    """1.35 has removed two. The alpha fields of 1.38 are kept as unknown ones."""
    found = [
        f for k, s in types.KINDS.items() for f in without_attribute(s, model_codecs.OBJECTS[k], k)
    ]
    selector = "DeviceTaintRule.spec.deviceSelector"
    assert set(found) == {
        "ResourceSlice.spec.sharedCounters.counters.consumptionPolicy",
        "ResourceClaim.status.allocation.devices.results.consumedCounters",
        "DeviceClass.spec.extendedResourceRequest",
        f"{selector}.deviceClassName",
        f"{selector}.selectors",
    }
