"""A machine that can run kind, for tests that use it as a reader of the pages does."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from testcluster import fixtures, kind
from testcluster.errors import Unavailable
from testcluster.installation import DAEMONSET, NAMESPACE
from testcluster.progress import Progress
from testcluster.repository import REPOSITORY

GPUS = 8


class Kind:
    """A kind cluster, used as ``manifests/kind/README.md`` describes."""

    def __init__(self, variables: dict[str, str]) -> None:
        self._environment = {**os.environ, **variables}
        self.name = variables["KIND_CLUSTER"]
        self.nodes = {f"{self.name}-control-plane", f"{self.name}-worker"}

    def run(self, *command: str, text: str = "", check: bool = True, **variables: str) -> str:
        """Run a command in the root of the repository; returns what it printed."""
        done = subprocess.run(
            command,
            cwd=REPOSITORY,
            env={**self._environment, **variables},
            input=text,
            capture_output=True,
            text=True,
            check=False,
        )
        assert not check or done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
        return done.stdout if check else done.stdout + done.stderr

    def kubectl(self, *arguments: str, input: str | None = None, check: bool = True) -> str:  # noqa: A002
        context = f"--context=kind-{self.name}"
        return self.run("kubectl", context, *arguments, text=input or "", check=check)

    def kubectl_json(self, *arguments: str) -> Any:
        return json.loads(self.kubectl(*arguments, "-o", "json"))

    def helm(self, *arguments: str) -> str:
        return self.run("helm", f"--kube-context=kind-{self.name}", "-n", NAMESPACE, *arguments)

    def slices(self, driver: str = "gpu.example.com") -> dict[str, str]:
        """The UID of the slice of each node; there is one, with all GPUs."""
        selector = f"--field-selector=spec.driver={driver}"
        items = self.kubectl_json("get", "resourceslices", selector)["items"]
        found = {item["spec"]["nodeName"]: str(item["metadata"]["uid"]) for item in items}
        assert len(items) == len(found)
        assert found.keys() == self.nodes
        assert all(len(item["spec"]["devices"]) == GPUS for item in items)
        return found

    def wait_rolled_out(self) -> None:
        daemonset = f"daemonset/{DAEMONSET}"
        self.kubectl("-n", NAMESPACE, "rollout", "status", daemonset, "--timeout=120s")


@contextlib.contextmanager
def running() -> Iterator[Kind]:
    """A machine with the programs, and no cluster yet. Removes the cluster at the end."""
    try:
        with kind.variables(fixtures.unique_name("k"), Progress()) as variables:
            made = Kind(variables)
            try:
                yield made
            finally:
                made.run("make", "kind-down")
            assert made.name not in made.run("kind", "get", "clusters").split()
            containers = f"--filter=label=io.x-k8s.kind.cluster={made.name}"
            assert made.run("docker", "ps", "--all", "--quiet", containers) == ""
    except Unavailable as reason:
        pytest.skip(str(reason))


def add_wheels(folder: Path) -> None:
    """What ``make wheels`` does in a written folder: the engine may have no network."""
    wheels = REPOSITORY / "requirements" / "wheels"
    if wheels.exists():
        shutil.copytree(wheels, folder / "requirements" / "wheels")
