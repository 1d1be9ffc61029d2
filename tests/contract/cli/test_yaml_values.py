"""``dra lint`` and kubectl read the same values from YAML."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from dra_service.manifests import yaml_values
from testcluster.cluster import Cluster

pytestmark = pytest.mark.control_plane

#: PCI addresses, commits, answers, times of day … as people write them without quotes.
PLAIN = """\
0000:01:00.0 01:00 190:20:30
12e45 12e4567 1e3 1E5 1.50 1.0 5. .5 1.5.2 089 0777 0o17 0b11 -0b11 0x1F
0x 1e 1_000 _1 +1 -1 00 08 0o8 y Y n N yes Yes no on ON off true tRUE yEs = ~ null Null nULL . +
2001-01-01 2001-01-01T00:00:00Z 123abc 1,000 '1' "1" 0xg 1e3.5
"""
TAGGED = [
    "!!str 1",
    "!!float 1",
    "!Ref x",
    "!Ref [1, a]",
    "",
    "{a: {b: 1}, a: {c: 2}}",
    "{<<: {a: 1, a: 2}}",
    "{1: a, 2.5: b, y: c}",
    "{b: &b {a: 1}, c: &c {<<: *b, a: 2}, d: {<<: *c, e: 3}}",
    f"|-\n{' ' * 10}1",
]
CLASS = """\
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: values}
spec:
  config:
  - opaque:
      driver: a.example.com
      parameters:
"""


def test_values_without_quotes(control_plane: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "class.yaml"
    given = [*PLAIN.split(), *TAGGED]
    file.write_text(CLASS + "".join(f"        k{n}: {text}\n" for n, text in enumerate(given)))
    printed = control_plane.kubectl("create", "--dry-run=server", "-o", "json", "-f", str(file))
    ((ours, *_),) = yaml_values.values(file.read_text())
    assert isinstance(ours, dict)
    found, expected = (
        {
            text: json.dumps(obj["spec"]["config"][0]["opaque"]["parameters"][f"k{number}"])
            for number, text in enumerate(given)
        }
        for obj in (ours, json.loads(printed))
    )
    assert found == expected
