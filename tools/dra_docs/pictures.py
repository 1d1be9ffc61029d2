"""Makes ``docs/images`` from the output of ``dra`` on a sandbox: ``make pictures``."""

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

from dra_docs import ROOT
from dra_docs.sessions import Shell, Step, shell
from dra_sandbox.sandbox import Sandbox
from dra_service.kube.client import ApiClient

_FOLDER: Final = ROOT / "docs" / "images"
_DRIVER: Final = "gpu.example.com"
_OPTIONS: Final = {
    "node-1": {"count": "1", "memory": "80Gi"},
    "node-2": {"count": "3", "memory": "40Gi", "failed": "2"},
}
#: Pixels of a character, a line and the margin.
_CHARACTER, _LINE, _MARGIN = 8.45, 19, 18
_COLORS: Final = {
    r"^\$ .*": "#79c0ff",
    r"(?<=  )free\b|would fit with .*|^Done.*": "#7ee787",
    r"(?<=  )used\b": "#e3b341",
    r"(?<=  )tainted\b|is pending": "#ff7b72",
}


def _create_pod(api: ApiClient, name: str, memory: str) -> None:
    exactly = {"deviceClassName": _DRIVER, "capacity": {"requests": {"memory": memory}}}
    claim = {"devices": {"requests": [{"name": "gpu", "exactly": exactly}]}}
    pod = {
        "terminationGracePeriodSeconds": 1,
        "resourceClaims": [{"name": "gpu", "resourceClaimName": name}],
        "containers": [{"name": "main", "image": "x", "resources": {"claims": [{"name": "gpu"}]}}],
    }
    _create(api, "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims", name, claim)
    _create(api, "/api/v1/namespaces/default/pods", name, pod)


def _create(api: ApiClient, path: str, name: str, spec: dict[str, Any]) -> None:
    api.request("POST", path, None, {"metadata": {"name": name}, "spec": spec})


def _session(sandbox: Sandbox, terminal: Shell) -> Iterator[str]:
    for node, options in _OPTIONS.items():
        sandbox.run_driver(node, "gpu", options)
    sandbox.run("operator", "dra_operator", "--mode=evict", "--no-leader-election")
    terminal.run(f"export KUBECONFIG={sandbox.kubeconfig}")
    terminal.follow(Step("", "dra devices", "…4 devices…"))
    api = ApiClient.connect(sandbox.kubeconfig)
    selectors = [{"cel": {"expression": f"device.driver == '{_DRIVER}'"}}]
    _create(api, "/apis/resource.k8s.io/v1/deviceclasses", _DRIVER, {"selectors": selectors})
    for name, memory in (("train-0", "80Gi"), ("infer-0", "40Gi")):
        _create_pod(api, name, memory)
        terminal.follow(Step("", "dra devices", f"…default/{name}…"))
    _create_pod(api, "train-1", "80Gi")
    for step in (
        Step("", "dra devices -L memory"),
        Step("", "dra explain pod train-1", "…would fit…"),
        Step("", "dra drain node-2/gpu-0"),
    ):
        yield from (f"$ {step.command}", *terminal.follow(step).splitlines(), "")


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
        (_FOLDER / "terminal.svg").write_text(_svg(list(_session(sandbox, terminal))[:-1]))
        terminal.follow(Step("", "dra devices --html map.html"))
        _screenshot(Path(folder, "map.html"), _FOLDER / "device-map.png")


if __name__ == "__main__":
    main()
