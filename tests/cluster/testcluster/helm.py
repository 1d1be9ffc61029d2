"""Runs Helm: the pinned one of ``go/helm``, or the program that ``HELM`` names."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from . import build
from .cluster import Cluster
from .driver_image import IMAGE
from .errors import ClusterError
from .installation import NAMESPACE
from .progress import Progress
from .repository import MANIFESTS

CHART = str(MANIFESTS / "chart")
#: The flag that chooses the profile host with all built-in sets. Later values take precedence.
BUILT_IN_SETS = f"--values={Path(__file__).with_name('built-in-sets.yaml')}"


def program() -> str:
    return os.environ.get("HELM") or str(build.ensure("helm", Progress()) / "helm")


def run(cluster: Cluster | None, *arguments: str, values: Mapping[str, Any] | None = None) -> str:
    """The output of ``helm ARGUMENTS``; raises :class:`ClusterError` with its messages."""
    environment = {"KUBECONFIG": os.devnull, "HELM_NAMESPACE": NAMESPACE}
    if cluster:
        environment["KUBECONFIG"] = str(cluster.kubeconfig)
        environment["KUBECACHEDIR"] = str(cluster.run / "kubectl-cache")
    # HELM_KUBEAPISERVER and its like take precedence over KUBECONFIG.
    inherited = {key: value for key, value in os.environ.items() if not key.startswith("HELM_KUBE")}
    done = subprocess.run(
        [program(), *arguments, *(["--values=-"] if values else [])],
        env=inherited | environment,
        input=json.dumps(values),
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode:
        raise ClusterError(f"helm {' '.join(arguments)}: {done.stdout}{done.stderr}")
    return done.stdout


def install(
    cluster: Cluster,
    *flags: str,
    release: str = "dragoman",
    built_in_sets: bool = True,
    **values: Any,
) -> str:
    """Install or upgrade the chart, with the test image and the paths of the cluster's node."""
    repository, _, tag = IMAGE.rpartition(":")
    settings = {"image.repository": repository, "image.tag": tag}
    if node := cluster.node:
        settings |= {
            "driver.kubeletRoot": str(node.kubelet_root),
            "driver.cdiDir": str(node.cdi_dir),
        }
    command = ["upgrade", "--install", "--create-namespace", release, CHART]
    if built_in_sets:
        command.append(BUILT_IN_SETS)
    sets = (f"--set={key}={value}" for key, value in settings.items())
    return run(cluster, *command, *sets, *flags, values=values)
