"""Makes ``docs/images`` from the output of kubectl and ``dra`` on a sandbox: ``make pictures``."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from html import escape
from pathlib import Path
from typing import Any, Final

import yaml

from dra_docs import ROOT
from dra_docs.sessions import Shell, Step, shell
from dra_sandbox.sandbox import Sandbox

_FOLDER: Final = ROOT / "docs" / "images"
_DRIVER: Final = "gpu.example.com"
_OPTIONS: Final = {
    "node-1": {"count": "1", "memory": "80Gi"},
    "node-2": {"count": "3", "memory": "40Gi", "failed": "2"},
}
#: Pixels of a character, a line and the margin.
_CHARACTER, _LINE, _MARGIN = 8.45, 19, 18
_COLORS: Final = {
    r"^(\$ |    -o ).*": "#79c0ff",
    r"^# .*": "#8b949e",
    r"GPU_DEVICE_0=gpu-0": "#7ee787",
    r"(?<=  )(NoExecute|DeviceTaintEviction)\b": "#ff7b72",
}
_RESOURCE_API: Final = "resource.k8s.io/v1"
_SLICES: Final = (
    "kubectl get resourceslices \\\n    -o 'custom-columns=POOL:..pool.name,"
    "GENERATION:..pool.generation,DEVICES:..devices[*].name'"
)
_RULE: Final = (
    "kubectl get devicetaintrules \\\n    -o custom-columns=NAME:.metadata.name,"
    "POOL:..pool,DEVICE:..device,EFFECT:..effect"
)
_EVICTION: Final = (
    "kubectl get events --field-selector reason=DeviceTaintEviction \\\n"
    "    -o custom-columns=POD:.involvedObject.name,REASON:.reason,FROM:.reportingComponent"
)
#: The comments of the terminal picture, and the commands below each.
_STORY: Final = {
    "The driver publishes each node's GPUs": [Step("", _SLICES)],
    "A claim gives a pod its GPU": [
        Step("", "kubectl apply -f train-0.yaml"),
        Step("", "kubectl logs train-0 | grep GPU_DEVICE_0=", "…gpu-0"),
    ],
    "A taint rule makes the operator evict the pod": [
        Step("", "kubectl apply -f taint-rule.yaml"),
        Step("", _RULE),
        Step("", _EVICTION, "…train-0…"),
        Step("", "kubectl get pods", "No resources…"),
    ],
}


def _object(api_version: str, kind: str, name: str, spec: dict[str, Any]) -> dict[str, Any]:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec}


def _claim_and_pod(name: str, memory: str) -> list[dict[str, Any]]:
    exactly = {"deviceClassName": _DRIVER, "capacity": {"requests": {"memory": memory}}}
    claim = {"devices": {"requests": [{"name": "gpu", "exactly": exactly}]}}
    pod = {
        "terminationGracePeriodSeconds": 1,
        "resourceClaims": [{"name": "gpu", "resourceClaimName": name}],
        "containers": [{"name": "main", "image": "x", "resources": {"claims": [{"name": "gpu"}]}}],
    }
    return [_object(_RESOURCE_API, "ResourceClaim", name, claim), _object("v1", "Pod", name, pod)]


def _write_manifests(folder: Path) -> None:
    device_class = {"selectors": [{"cel": {"expression": f"device.driver == '{_DRIVER}'"}}]}
    rule = {
        "deviceSelector": {"driver": _DRIVER, "pool": "node-1", "device": "gpu-0"},
        "taint": {"key": "example.com/broken", "effect": "NoExecute"},
    }
    manifests = {
        "class": [_object(_RESOURCE_API, "DeviceClass", _DRIVER, device_class)],
        "taint-rule": [_object(_RESOURCE_API, "DeviceTaintRule", "broken", rule)],
        "train-0": _claim_and_pod("train-0", "80Gi"),
    }
    for name, objects in manifests.items():
        (folder / f"{name}.yaml").write_text(yaml.safe_dump_all(objects))


def _start_programs(sandbox: Sandbox, terminal: Shell) -> None:
    for node, options in _OPTIONS.items():
        sandbox.run_driver(node, "gpu", options)
    sandbox.run("operator", "dra_operator", "--mode=evict", "--no-leader-election")
    terminal.run(f"export KUBECONFIG={sandbox.kubeconfig}")
    terminal.follow(Step("", "dra devices", "…4 devices…"))
    terminal.follow(Step("", "kubectl apply -f class.yaml"))


def _session(terminal: Shell) -> Iterator[str]:
    for comment, steps in _STORY.items():
        yield f"# {comment}"
        for step in steps:
            yield from f"$ {step.command}".splitlines()
            yield from terminal.follow(step).splitlines()
        yield ""


def _write_map(terminal: Shell) -> None:
    """Write ``map.html`` with a used, a drained, a free and a failed GPU."""
    terminal.follow(Step("", "kubectl delete -f taint-rule.yaml"))
    terminal.follow(Step("", "kubectl apply -f train-0.yaml"))
    terminal.follow(Step("", "dra devices", "…default/train-0…"))
    terminal.follow(Step("", "dra drain node-2/gpu-0"))
    terminal.follow(Step("", "dra devices --html map.html"))


def _svg(lines: Sequence[str]) -> str:
    width = round(max(map(len, lines)) * _CHARACTER) + 2 * _MARGIN
    height = len(lines) * _LINE + 2 * _MARGIN
    texts = []
    for number, line in enumerate(lines, 1):
        text = escape(line, quote=False)
        for pattern, color in _COLORS.items():
            text = re.sub(pattern, rf'<tspan fill="{color}">\g<0></tspan>', text)
        y = _MARGIN + number * _LINE - 5
        texts.append(f'<text x="{_MARGIN}" y="{y}" xml:space="preserve">{text}</text>\n')
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" '
        f'viewBox="0 0 {width} {height}" font-size="14" fill="#e6edf3" '
        'font-family="ui-monospace, Menlo, DejaVu Sans Mono, Consolas, monospace">\n'
        f'<rect width="100%" height="100%" rx="8" fill="#161b22"/>\n{"".join(texts)}</svg>\n'
    )


def _screenshot(page: Path, picture: Path) -> None:
    browser = shutil.which("chromium")
    if browser is None:
        raise SystemExit(f"chromium is not on the PATH; it is needed for {picture.name}")
    flags = ["headless", "disable-gpu", "no-first-run", "disable-background-networking"]
    flags += ["disable-quic", "disable-component-update", "disable-sync", "window-size=900,250"]
    flags += [f"user-data-dir={page.parent}/browser", f"screenshot={picture}"]
    flags += ["no-sandbox"] if os.geteuid() == 0 else []
    command = [browser, *(f"--{flag}" for flag in flags), page.as_uri()]
    subprocess.run(command, check=True, capture_output=True)


def main() -> None:
    with (
        tempfile.TemporaryDirectory() as folder,
        shell(Path(folder)) as terminal,
        Sandbox.start("pictures") as sandbox,
    ):
        _write_manifests(Path(folder))
        _start_programs(sandbox, terminal)
        (_FOLDER / "terminal.svg").write_text(_svg(list(_session(terminal))[:-1]))
        _write_map(terminal)
        _screenshot(Path(folder, "map.html"), _FOLDER / "device-map.png")


if __name__ == "__main__":
    main()
