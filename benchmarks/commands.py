"""``make bench NAME=commands``: how fast ``dra`` answers questions about a large cluster.

The files are what ``kubectl get -o json`` prints for 5,000 nodes with 8 devices each, 10,000
allocated claims with their pods, and a pod that asks for more than a device has.
"""

from __future__ import annotations

import json
import os
import platform
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from functools import partial
from itertools import takewhile
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT / "tests" / "support"))

from dra_testing.printed_table import table  # noqa: E402

NODES, DEVICES, CLAIMS = 5000, 8, 10_000
MOST = 5.0  # seconds
DRIVER = "gpu.example.com"
GROUP = {"apiVersion": "resource.k8s.io/v1"}
#: The options of each command, besides the files, and its exit status.
COMMANDS = {
    "dra explain pod pending": 0,
    "dra explain claim pending": 0,
    "dra devices": 0,
    "dra devices -o json": 0,
    "dra devices --html map.html": 0,
    "dra doctor": 0,
}
USE_PAGE = """(async () => {
  const drawn = () => new Promise((done) => requestAnimationFrame(() => setTimeout(done)));
  while (document.readyState !== "complete") await drawn();
  await drawn();
  const opened = performance.now(), input = document.querySelector("input"), times = [];
  for (input.value of ["train-4242", "", "used", "node-1"]) {
    const begun = performance.now();
    input.dispatchEvent(new Event("input"));
    await drawn();
    times.push(performance.now() - begun);
  }
  return [opened, Math.max(...times)];
})()"""


def device(index: int) -> Any:
    attributes = {
        "uuid": {"string": f"GPU-{index:08}"},
        "model": {"string": "A100"},
        "index": {"int": index % DEVICES},
        "driverVersion": {"version": "570.1.0"},
        "healthy": {"bool": True},
        "resource.kubernetes.io/pcieRoot": {"string": f"pci0000:{index % 256:02x}"},
    }
    capacity = {"memory": {"value": "40Gi"}}
    return {"name": f"gpu-{index % DEVICES}", "attributes": attributes, "capacity": capacity}


def claim(name: str, memory: str = "40Gi") -> Any:
    exactly = {"deviceClassName": DRIVER, "capacity": {"requests": {"memory": memory}}}
    spec = {"devices": {"requests": [{"name": "gpu", "exactly": exactly}]}}
    named = {"name": name, "namespace": "ml", "uid": f"uid-{name}"}
    return {**GROUP, "kind": "ResourceClaim", "metadata": named, "spec": spec}


def pod(name: str, **status: Any) -> Any:
    spec = {
        "containers": [{"name": "main", "image": "example.com/train"}],
        "resourceClaims": [{"name": "gpu", "resourceClaimName": name}],
    }
    named = {"name": name, "namespace": "ml", "uid": f"uid-{name}"}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": named, "spec": spec, "status": status}


def objects() -> Iterator[Any]:
    selector = {"cel": {"expression": f'device.driver == "{DRIVER}"'}}
    spec: Any = {"selectors": [selector]}
    yield {**GROUP, "kind": "DeviceClass", "metadata": {"name": DRIVER}, "spec": spec}
    for number in range(NODES):
        node = f"node-{number}"
        status: Any = {"allocatable": {"cpu": "64", "memory": "512Gi", "pods": "110"}}
        yield {"apiVersion": "v1", "kind": "Node", "metadata": {"name": node}, "status": status}
        pool = {"name": node, "generation": 1, "resourceSliceCount": 1}
        devices = [device(number * DEVICES + index) for index in range(DEVICES)]
        spec = {"driver": DRIVER, "nodeName": node, "pool": pool, "devices": devices}
        yield {**GROUP, "kind": "ResourceSlice", "metadata": {"name": node}, "spec": spec}
    for number in range(CLAIMS):
        name, node = f"train-{number}", f"node-{number % NODES}"
        result = {"request": "gpu", "driver": DRIVER, "pool": node}
        result["device"] = f"gpu-{number // NODES}"
        used: Any = {"allocation": {"devices": {"results": [result]}}}
        used["reservedFor"] = [{"resource": "pods", "name": name, "uid": f"uid-{name}"}]
        yield {**claim(name), "status": used}
        yield pod(name, phase="Running")
    yield claim("pending", "80Gi")
    yield pod("pending", phase="Pending")


def measure(command: str, status: int, folder: Path) -> tuple[float, float]:
    """Returns the seconds until the answer, and those of them that a processor was busy."""
    words = [sys.executable, "-m", "dra_cli", *command.split()[1:], "-f", "cluster.json"]
    if "explain" in command:
        words += ["-n", "ml"]
    begun, busy = time.monotonic(), os.times().children_user
    done = subprocess.run(words, cwd=folder, capture_output=True, text=True, check=False)
    if done.returncode != status:
        raise SystemExit(f"{command}: exit status {done.returncode}: {done.stderr}")
    return time.monotonic() - begun, os.times().children_user - busy


def measure_page(page: Path) -> list[float]:
    """Returns the seconds until chromium has drawn the page, and the slowest of some searches."""
    flags = ["--headless", "--no-sandbox", "--disable-background-networking", "--disable-gpu"]
    flags += [f"--user-data-dir={page.parent}", "--window-size=1920,1080", "about:blank"]
    command = ["sh", "-c", 'exec chromium --remote-debugging-pipe "$@" 3<&0 4>&1 >/dev/null 2>&1']
    pipe = subprocess.PIPE
    with subprocess.Popen([*command, "sh", *flags], stdin=pipe, stdout=pipe, bufsize=0) as browser:
        session: dict[str, str] = {}

        def call(method: str, **params: Any) -> Any:
            assert browser.stdin
            assert browser.stdout
            request = {"id": 1, "method": method, "params": params, **session}
            browser.stdin.write(json.dumps(request).encode() + b"\0")
            received = iter(partial(browser.stdout.read, 1), b"")
            while "id" not in (answer := json.loads(b"".join(takewhile(b"\0".__ne__, received)))):
                pass
            return answer["result"]

        target = call("Target.createTarget", url="about:blank")
        session |= call("Target.attachToTarget", flatten=True, **target)
        time.sleep(3)  # the start of the browser does not count
        call("Page.navigate", url=page.as_uri())
        found = call("Runtime.evaluate", expression=USE_PAGE, awaitPromise=True, returnByValue=True)
        call("Browser.close")
    return [milliseconds / 1000 for milliseconds in found["result"]["value"]]


def main() -> int:
    rows, late = [], False
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        everything = {"apiVersion": "v1", "kind": "List", "items": list(objects())}
        (folder / "cluster.json").write_text(json.dumps(everything))
        for command, status in COMMANDS.items():
            took, busy = min(measure(command, status, folder) for _ in range(3))
            late |= took > MOST
            rows.append([command, f"{took:.1f} s", f"{busy:.1f} s", f"at most {MOST:.0f} s"])
        times = min(measure_page(folder / "map.html") for _ in range(3))
        for text, took in zip(("the page opens", "it answers a search"), times, strict=True):
            late |= took > 1
            rows.append([text, f"{took:.2f} s", "", "at most 1 s"])
    load = os.getloadavg()[0]
    title = f"{os.cpu_count()} CPUs, load average {load:.1f}, Python {platform.python_version()}"
    table(title, ["", "answer after", "processor time", "asked for"], rows)
    return int(late)


if __name__ == "__main__":
    sys.exit(main())
