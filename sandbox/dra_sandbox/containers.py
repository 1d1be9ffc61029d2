"""What simulated containers got from their devices. The kubelet writes it, and tests read it."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path

from dra_service.containers import Container, Edits, container

__all__ = ["Container", "Edits", "container"]


def write(folder: Path, pod_uid: str, containers: Mapping[str, Edits]) -> None:
    folder.mkdir(exist_ok=True)
    temporary = folder / f"{pod_uid}.tmp"
    temporary.write_text(json.dumps(containers))
    temporary.replace(folder / f"{pod_uid}.json")


def read(folder: Path, pod_uid: str) -> dict[str, Container]:
    found = json.loads((folder / f"{pod_uid}.json").read_bytes())
    return {name: container(edits) for name, edits in found.items()}


def note_refusal(folder: Path, text: str) -> None:
    """Keeps, beyond the end of its pod, why a node would not have started a container."""
    folder.mkdir(exist_ok=True)
    with (folder / "refusals").open("a") as file:
        file.write(" ".join(text.split()) + "\n")


def refusals(folder: Path) -> list[str]:
    try:
        return list(dict.fromkeys((folder / "refusals").read_text().splitlines()))
    except FileNotFoundError:
        return []


def remove(folder: Path, pod_uid: str) -> None:
    (folder / f"{pod_uid}.json").unlink(missing_ok=True)
