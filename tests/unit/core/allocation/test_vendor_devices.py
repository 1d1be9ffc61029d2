"""Mistakes that users make with the devices of well-known drivers are explained."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from dra_cli.inputs.cluster import Subject, find, read_files
from dra_cli.outputs import explanations
from dra_core.allocation.reasons import Code, Finding
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.pending.progress import explain_pod
from dra_testing.objects.mistakes import Mistake, first_reason, mistakes, suggested

MISTAKES = mistakes()


def explain(mistake: Mistake, folder: Path, *objects: Any) -> Finding:
    """As ``dra explain pod mine -f`` does with the vendor's file and one with the objects."""
    file = folder / "mine.json"
    file.write_text(json.dumps({"kind": "List", "items": objects}))
    cluster = ClusterSnapshot(whole=False)
    names = [str(name) for name in [*mistake.files, file]]
    read_files(names, cluster, pytest.fail)
    return explain_pod(find(Subject("Pod", "default", "mine"), cluster), cluster)


@pytest.mark.parametrize("name", MISTAKES)
def test_a_mistake_is_explained_and_the_suggested_change_helps(name: str, tmp_path: Path) -> None:
    mistake = MISTAKES[name]
    found = explain(mistake, tmp_path, mistake.pod(), mistake.claim())
    text = "\n".join(explanations.lines(found))
    reason = first_reason(found)
    assert reason.code == mistake.row["code"], text
    assert mistake.row["says"] in "\n".join(explanations.lines(reason)), text
    change = next(suggested(found), None)
    wanted = mistake.row.get("change")
    assert (change and change.text) == (wanted and f"would fit {wanted} (tried)"), text
    if change:
        *_, last = explain(mistake, tmp_path, *mistake.corrected(change)).details
        assert last.code is Code.SCHEDULER, last.text
