"""Runs ``dra`` in the process of the test, which is many times quicker than starting it."""

from __future__ import annotations

import contextlib
import io
import json
from pathlib import Path
from typing import Any, NamedTuple

from dra_cli import app

CASES = Path(__file__).parents[2] / "data" / "cli"
VENDORS = CASES.with_name("vendors")


class Result(NamedTuple):
    status: int
    out: str
    err: str

    @property
    def rows(self) -> list[str]:
        return [" ".join(line.split()) for line in self.out.splitlines()]

    def json(self) -> Any:
        return json.loads(self.out)


def dra(*arguments: object) -> Result:
    out, err = io.StringIO(), io.StringIO()
    with contextlib.redirect_stdout(out), contextlib.redirect_stderr(err):
        status = app.main(list(map(str, arguments)))
    return Result(status, out.getvalue(), err.getvalue())


def write(file: Path, *objects: Any) -> Path:
    file.parent.mkdir(parents=True, exist_ok=True)
    texts = (item if isinstance(item, str) else json.dumps(item, indent=1) for item in objects)
    file.write_text("\n---\n".join(texts))
    return file


def resource(kind: str, name: str, spec: Any, api: str = "resource.k8s.io/v1", **more: Any) -> Any:
    """``more`` are fields of the metadata, or ``status``."""
    status = {"status": more.pop("status")} if "status" in more else {}
    metadata = {"name": name, **more}
    return {"apiVersion": api, "kind": kind, "metadata": metadata, "spec": spec, **status}


def resource_slice(
    node: str, *devices: Any, driver: str = "gpu.example.com", count: int = 1
) -> Any:
    pool = {"name": node, "generation": 1, "resourceSliceCount": count}
    spec = {"driver": driver, "nodeName": node, "pool": pool, "devices": list(devices)}
    return resource("ResourceSlice", f"{node}-{driver}", spec)


def claim_of(device: str, name: str = "c", namespace: str = "ml") -> Any:
    """A claim that has the device ``driver/pool/name``."""
    result = dict(zip(("driver", "pool", "device"), device.split("/"), strict=True))
    status = {"allocation": {"devices": {"results": [{"request": "r", **result}]}}}
    spec = {"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": "gpu"}}]}}
    return resource("ResourceClaim", name, spec, namespace=namespace, status=status)
