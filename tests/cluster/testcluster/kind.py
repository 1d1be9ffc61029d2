"""Runs kind on machines with and without Docker."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from . import build, docker_engine, driver_image, helm, kind_images, packages
from .progress import Progress
from .repository import REPOSITORY

CONFIGURATION = REPOSITORY / "manifests" / "kind" / "cluster.yaml"


@contextmanager
def variables(name: str, progress: Progress) -> Iterator[dict[str, str]]:
    """The variables with which ``make kind-up`` and ``kubectl`` work; ``name`` is the cluster's.

    If Docker is running and has the node image of ``cluster.yaml``, both are used. Otherwise a
    Docker engine runs until the end of the block, with a node image from our builds.
    """
    programs = f"{build.ensure('kind', progress)}:{build.ensure('kube-1.37', progress)}"
    programs += f":{Path(helm.program()).parent}"
    dra = Path(sys.executable).with_name("dra")
    if has_official_image():
        yield {"KIND_CLUSTER": name, "PATH": f"{programs}:{packages.search_path()}:{dra.parent}"}
        return
    images = kind_images.ensure(progress)
    driver_image.collect_wheels()
    with docker_engine.running(name, progress) as engine:
        with progress.step("kind: loading its images"):
            engine("docker", "load", f"--input={images}")
            _add_pip_to_base(engine)
        wrappers = engine.run / "bin"
        wrappers.mkdir()
        inside = " ".join(engine.inside)
        # make runs the demo, which also reaches the API server without kubectl.
        make = Path(packages.program("make") or "/usr/bin/make")
        for program in (build.result("kube-1.37") / "kubectl", Path(helm.program()), make, dra):
            (wrappers / program.name).write_text(f'#!/bin/sh\nexec {inside} {program} "$@"\n')
            (wrappers / program.name).chmod(0o755)
        yield {
            **engine.environment,
            "PATH": f"{wrappers}:{programs}:{engine.environment['PATH']}",
            "KIND_CLUSTER": name,
            "KIND_IMAGE": kind_images.NODE_IMAGE,
            "KUBECONFIG": str(engine.run / "kubeconfig" / "kind"),
            "KUBECACHEDIR": str(engine.run / "kubectl-cache"),
        }


def _add_pip_to_base(engine: docker_engine.Engine) -> None:
    """Our Debian stands in for Docker's image of Python, which has pip. There is no index here."""
    context = engine.run / "base"
    (pip,) = (REPOSITORY / "requirements" / "wheels").glob("pip-*.whl")
    shutil.unpack_archive(pip, context / "usr/lib/python3/dist-packages", "zip")
    (context / "etc").mkdir()
    (context / "etc" / "pip.conf").write_text("[global]\nno-index = true\n")
    base = driver_image.default_base()
    (context / "Dockerfile").write_text(f"FROM {base}\nCOPY . /\n")
    engine("docker", "build", f"--tag={base}", str(context))


def has_official_image() -> bool:
    """Whether Docker is running and has the node image of ``cluster.yaml``."""
    image = re.search(r"image: (\S+)", CONFIGURATION.read_text())
    assert image is not None
    if not packages.program("docker"):
        return False
    command = ["docker", "image", "inspect", image[1]]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0
