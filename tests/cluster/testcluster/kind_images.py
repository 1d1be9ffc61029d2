"""Builds the images of a kind cluster without Docker and without a registry.

``kind build node-image`` makes the node image from our builds of Kubernetes. The result is an
archive for ``docker load``.
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import subprocess
import tarfile
import tempfile
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from . import (
    build,
    docker_engine,
    driver_image,
    images,
    locks,
    node_setup,
    packages,
    paths,
    versions,
)
from .errors import Unavailable
from .progress import Progress

DATA = paths.SOURCES.parent / "kind"
"""The Dockerfile of the node, and scripts."""

NODE_IMAGE = f"kindest/node:v{versions.DEFAULT}"

_MODULES = ("tools", "kube-1.37", "kind")
_DEBIAN = (
    *("systemd", "systemd-sysv", "dbus", "mount", "kmod", "procps", "jq", "curl"),
    *("runc", "containernetworking-plugins", "ca-certificates", "python3"),
    *("conntrack", "iptables", "nftables", "iproute2", "ethtool"),
)
_EXAMPLES = "docker.io/library/busybox:1.37"
"""The image of ``manifests/examples``."""

_REVISION = "1"  # changes the names of cached images when this module makes them differently


def ensure(progress: Progress) -> Path:
    """The archive with :data:`NODE_IMAGE` and the default base image of our Dockerfile.

    Raises :class:`Unavailable` if this machine cannot run Docker, and :class:`BuildFailed`.
    """
    if reason := node_setup.unavailable():
        raise Unavailable(reason)
    packages.ensure(packages.FOR_EVERYTHING, progress)
    programs = {name: build.ensure(name, progress) for name in _MODULES}
    archive = paths.cache() / "images" / f"kind-{_key(programs)}.tar"
    with locks.held("kind-images", waiting=lambda: progress.say("kind: another run builds it")):
        if not archive.exists():
            archive.parent.mkdir(parents=True, exist_ok=True)
            with tempfile.TemporaryDirectory(dir=archive.parent, prefix=".kind-") as temporary:
                made = _Builder(Path(temporary), programs, progress).build()
                for old in archive.parent.glob("kind-*.tar"):
                    old.unlink()
                made.rename(archive)
    return archive


def _key(programs: dict[str, Path]) -> str:
    digest = hashlib.sha256(repr((_REVISION, _DEBIAN, _EXAMPLES)).encode())
    for folder in programs.values():
        digest.update(folder.name.encode())
    for file in sorted(path for path in DATA.rglob("*") if path.is_file()):
        digest.update(file.name.encode() + file.read_bytes())
    return digest.hexdigest()[:16]


class _Builder:
    """Builds the archive in the folder ``work``."""

    def __init__(self, work: Path, programs: dict[str, Path], progress: Progress) -> None:
        self._work = work
        self._programs = programs
        self._progress = progress
        self._kind = build.module_folder("kind", "sigs.k8s.io/kind")

    def build(self) -> Path:
        debian = driver_image.pack_debian(_DEBIAN, self._work)
        with self._progress.step("kind: images of its pods"):
            release = self._release(debian)
        archive = self._work / "images.tar"
        base = driver_image.default_base()
        with docker_engine.running(f"kindb{os.getpid()}", self._progress) as engine:
            # kind does not remove its temporary files.
            engine.environment["TMPDIR"] = str(self._work)
            with self._progress.step(f"kind: {NODE_IMAGE}"):
                engine("docker", "import", str(debian), "localhost/kind-debian")
                engine("docker", "build", "--tag=localhost/kind-base", str(self._context()))
                engine(
                    *(str(self._program("kind/kind")), "build", "node-image", "--type=file"),
                    *("--base-image=localhost/kind-base", f"--image={NODE_IMAGE}", str(release)),
                )
            with self._progress.step("kind: writing the archive"):
                engine("docker", "tag", "localhost/kind-debian", base)
                engine("docker", "save", f"--output={archive}", NODE_IMAGE, base)
        return archive

    def _program(self, name: str) -> Path:
        """The path of a program, given as ``MODULE/PROGRAM``."""
        module, _, program = name.partition("/")
        return self._programs[module] / program

    def _context(self) -> Path:
        """The folder for ``docker build`` of a node without Kubernetes."""
        context = self._work / "node"
        files = self._kind / "images" / "base" / "files"
        shutil.copytree(files, context / "files", copy_function=shutil.copyfile)
        shutil.copy(DATA / "Dockerfile", context)
        (context / "bin").mkdir()
        for program in ("containerd", "containerd-shim-runc-v2", "ctr", "crictl"):
            shutil.copy(self._program(f"tools/{program}"), context / "bin")
        return context

    def _release(self, debian: Path) -> Path:
        """An archive like that of a Kubernetes release, also with the images that kind adds."""
        folder = self._work / "release"
        folder.mkdir()
        (folder / "kubeadm").symlink_to(self._program("kind/kubeadm"))
        (folder / "kubelet").symlink_to(self._program("kube-1.37/kube"))
        (folder / "kubectl").write_text('#!/bin/bash\nexec -a kubectl /usr/bin/kubelet "$@"\n')
        self._write_pod_images(folder, debian)
        (self._work / "version").write_text(f"v{versions.DEFAULT}")
        archive = self._work / "release.tar.gz"
        with tarfile.open(archive, "w:gz", compresslevel=0, dereference=True) as tar:
            tar.add(folder, "kubernetes/server/bin")
            tar.add(self._work / "version", "kubernetes/version")
        return archive

    def _write_pod_images(self, folder: Path, debian: Path) -> None:
        """Write the four archives with images that a release has; each has one of ours."""
        busybox = Path(packages.program("busybox") or "busybox")
        listed = subprocess.run([busybox, "--list"], capture_output=True, text=True, check=True)
        applets = set(listed.stdout.split()) - {"busybox"}
        kube = ("kubectl", "kube-proxy", *versions.CONTROL_PLANE)
        archives = {
            "kube-apiserver": _PodImage(
                names="kube-|kindnetd|provisioner",
                base=(debian,),
                programs=(self._program("kube-1.37/kube"), *(DATA / "pods").iterdir()),
                links=dict.fromkeys(kube, "kube"),
                entrypoint=("kindnetd",),
            ),
            "kube-controller-manager": _PodImage("etcd", (self._program("tools/etcd"),)),
            "kube-scheduler": _PodImage(
                "coredns", (self._program("kind/coredns"),), entrypoint=("coredns",)
            ),
            "kube-proxy": _PodImage(
                "busybox|pause|helper",
                (busybox,),
                links=dict.fromkeys(applets, "busybox"),
                entrypoint=("sleep", "infinity"),
            ),
        }
        names = self._image_names()
        for name, image in archives.items():
            image.write(folder / f"{name}.tar", names)

    def _image_names(self) -> list[str]:
        """The images of kubeadm, kind, its containerd, and the examples."""
        version = f"--kubernetes-version=v{versions.DEFAULT}"
        command = [str(self._program("kind/kubeadm")), "config", "images", "list", version]
        listed = subprocess.run(command, capture_output=True, text=True, check=True)
        found = listed.stdout.split()
        for source in (
            *self._kind.glob("pkg/build/nodeimage/const*.go"),
            *self._kind.glob("images/base/files/etc/containerd/config.toml"),
        ):
            found += re.findall(r'[iI]mage = "([\w./-]+:[\w.-]+)"', source.read_text())
        return [*found, _EXAMPLES]


@dataclass(frozen=True)
class _PodImage:
    """Programs, and links to them, on top of the layers ``base``.

    All images whose names match the pattern ``names`` are the same. An ``entrypoint`` is for pods
    without a command.
    """

    names: str
    programs: Sequence[Path]
    links: Mapping[str, str] = field(default_factory=dict)
    base: Sequence[Path] = ()
    entrypoint: Sequence[str] = ()

    def write(self, archive: Path, names: Iterable[str]) -> None:
        layer = archive.with_suffix(".layer")
        with tarfile.open(layer, "w") as tar:
            for program in self.programs:
                tar.add(program.resolve(), f"usr/local/bin/{program.name}")
            for name, target in self.links.items():
                link = tarfile.TarInfo(f"usr/local/bin/{name}")
                link.type, link.linkname = tarfile.SYMTYPE, target
                tar.addfile(link)
        own = [name for name in names if re.search(self.names, name)]
        images.write_docker_archive(own, archive, [*self.base, layer], self.entrypoint)
        layer.unlink()
