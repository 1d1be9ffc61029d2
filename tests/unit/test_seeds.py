"""``tests/data/seeds.txt`` is true: the API has its fields since that version, its tests exist."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

TESTS = Path(__file__).parents[1]
ROWS = (TESTS / "data" / "seeds.txt").read_text().splitlines()
#: Types of the API, with their fields, by version of Kubernetes.
API = {
    version: yaml.safe_load((TESTS.parent / f"core/recorded/{version}.yaml").read_text())["types"]
    for version in ("1.36", "1.37")
}
#: Objects with every field, which test_wire.py reads and writes.
OBJECTS = "".join(path.read_text() for path in (TESTS / "data/wire/objects").glob("*.json"))


def problems(row: str) -> Iterator[str]:
    what, since, shown = row.split(" | ")
    kind, _, field = what.partition(":")[0].partition(".")
    versions = [v for v, types in API.items() if kind in types and field in ("", *types[kind])]
    if versions and since != versions[0]:
        yield f"{what}: since {versions[0]}"
    if shown == "read and written":
        if not versions or f'"{field}"' not in OBJECTS:
            yield f"{what}: not read and written"
    else:
        for test in shown.split(", "):
            file, _, name = test.partition("::")
            name, _, example = name.rpartition("::")[2].removesuffix("]").partition("[")
            path = TESTS / f"{file}.py"
            source = path.read_text() if path.is_file() else ""
            if f"def {name}(" not in source or (example and f'"{example}"' not in source):
                yield f"{what}: no test {test}"


def test_what_the_seeds_demand_is_shown_by_tests() -> None:
    rows = [row for row in ROWS if not row.startswith("#")]
    assert [problem for row in rows for problem in problems(row)] == []
    assert len(rows) == len(set(rows)) > 300


@pytest.mark.parametrize(
    "row",
    [
        "Device.colour | 1.36 | read and written",
        "DeviceSubRequest.derivedAttributes | 1.36 | read and written",
        "Device.name: short | 1.36 | unit/test_seeds::test_nothing",
        "Device.name: short | 1.36 | unit/test_nothing::test_nothing",
        "Device.name: short | 1.36 | unit/test_validation_slices::test_refused[nothing]",
        "Device.name: short | 1.36 | waits for somebody",
    ],
)
def test_a_row_that_is_not_true_is_noticed(row: str) -> None:
    assert list(problems(row))
