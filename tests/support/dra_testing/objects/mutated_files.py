"""Valid objects that use many fields, and ways to change them."""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import Any, NamedTuple

import yaml

from dra_cli.inputs import api_types
from testcluster.repository import TEST_DATA

_DATA = TEST_DATA / "mutations"
#: Objects as a cluster has them, and manifests to apply to it.
CLUSTER = list(yaml.safe_load_all((_DATA / "cluster.yaml").read_text()))
WORKLOADS = list(yaml.safe_load_all((_DATA / "workloads.yaml").read_text()))


class Place(NamedTuple):
    """A value in an object: ``parent[key]``. ``path`` has the keys that lead to it."""

    parent: Any
    key: str | int
    path: tuple[str | int, ...]


def places(value: Any, path: tuple[str | int, ...] = ()) -> Iterator[Place]:
    for key, item in value.items() if isinstance(value, dict) else enumerate(value):
        yield Place(value, key, (*path, key))
        if isinstance(item, dict | list):
            yield from places(item, (*path, key))


def with_nulls(item: Any, chance: random.Random | None = None) -> Any:
    """Returns the object with null in each field that it lacks, or by ``chance`` in a tenth."""
    types = api_types._recorded_types(api_types.MINOR)
    group, _, version = item["apiVersion"].rpartition("/")

    def filled(entry: Any, value: Any) -> Any:
        if isinstance(value, list) and "items" in entry:
            return [filled(entry["items"], part) for part in value]
        if isinstance(value, dict) and "items" in entry:
            return {key: filled(entry["items"], part) for key, part in value.items()}
        if not isinstance(value, dict) or "ref" not in entry:
            return value
        fields = types["types"][entry["ref"]]
        absent = [key for key in fields if key not in value]
        nulls = [key for key in absent if chance is None or chance.random() < 0.1]
        present = {key: filled(fields[key], part) for key, part in value.items()}
        return present | dict.fromkeys(nulls)

    return filled({"ref": types["kinds"][f"{group}/{version}/{item['kind']}"]}, item)
