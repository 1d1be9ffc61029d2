"""Runs a Docker engine on machines without Docker.

Debian's engine is unpacked into the cache and not installed. It runs in a network namespace of its
own without a link to the machine, and keeps all its files in a run folder, as a test cluster does.
So ``make cluster-down`` removes it with its containers, also after a crash.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from . import cgroups, locks, network, packages, paths, processes, start
from .cluster import Cluster
from .errors import ClusterError
from .polling import wait_for
from .progress import Progress
from .record import Options, Record

RUNC = paths.SOURCES.parent / "kind" / "runc"
#: Debian 13. Its programs also run on Debian 12, whose own Docker has no buildx.
_SUITE = "trixie"
_PACKAGES = ("docker.io", "docker-cli", "docker-buildx", "containerd", "tini")


class Engine:
    """A running Docker engine with its files in the folder ``run``.

    The clients ``docker`` and ``kind`` run anywhere. What connects to a published port of a
    container starts with the words ``inside``.
    """

    def __init__(self, name: str, run: Path, programs: Path) -> None:
        self.run = run
        self.inside = network.inside(name)
        self.environment = {
            "DOCKER_HOST": f"unix://{run}/docker.sock",
            "DOCKER_CONFIG": str(run / "client"),
            "PATH": f"{programs}/usr/bin:{programs}/usr/sbin:{packages.search_path()}",
        }

    def __call__(self, *command: str) -> str:
        """Run a program with this engine, like :func:`.processes.output`."""
        return processes.output([*command], env={**os.environ, **self.environment})

    def answers(self) -> bool:
        return bool(self("docker", "version", "--format={{.Server.Version}}"))


@contextmanager
def running(name: str, progress: Progress) -> Iterator[Engine]:
    """A Docker engine that is removed with all its containers at the end of the block.

    If this process is killed, another process removes it.
    """
    programs = ensure_programs(progress)
    content = Record(Options(name, node=True), {"tools": str(programs / "usr" / "bin")})
    paths.make_run_folder(name)
    content.layout.create()
    try:
        start.record_machine(content)
        cluster = Cluster(content)
        cluster.watch(os.getpid())
        network.add_namespace(name)
        cgroups.create(name)
        _mount_memory(cluster.run / "docker")
        engine = Engine(name, cluster.run, programs)
        _configure_client(engine, programs)
        content.commands = {"dockerd": _command(content, engine)}
        content.save()
        cluster.spawn("dockerd")
        wait_for("the Docker engine answers", engine.answers, 60, forgiving=(ClusterError,))
        content.ready = True
        content.save()
        yield engine
    finally:
        start.down(name, progress)


def _mount_memory(folder: Path) -> None:
    """A file system in memory: writing and deleting gigabytes on a disk would take a minute."""
    folder.mkdir(mode=0o700)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=700", "docker", folder], check=True)


def _configure_client(engine: Engine, programs: Path) -> None:
    """Without the plugin buildx, ``docker build`` would fall back to the legacy builder."""
    folder = Path(engine.environment["DOCKER_CONFIG"])
    folder.mkdir()
    settings = {"cliPluginsExtraDirs": [str(programs / "usr/libexec/docker/cli-plugins")]}
    (folder / "config.json").write_text(json.dumps(settings) + "\n")


def _command(content: Record, engine: Engine) -> list[str]:
    run = content.layout.run
    settings = {
        "hosts": [engine.environment["DOCKER_HOST"]],
        "data-root": str(run / "docker"),
        "exec-root": str(run),
        "pidfile": str(run / "docker.pid"),
        "features": {"containerd-snapshotter": True},
        "cgroup-parent": cgroups.root_name(content.options.name),
        "runtimes": {"fewer-capabilities": {"path": str(RUNC)}},
        "default-runtime": "fewer-capabilities",
    }
    file = content.layout.config / "docker.json"
    file.write_text(json.dumps(settings, indent=2) + "\n")
    path = f"PATH={engine.environment['PATH']}"
    return [*engine.inside, "env", path, "dockerd", f"--config-file={file}"]


def ensure_programs(progress: Progress) -> Path:
    """The folder with the unpacked packages, which are downloaded if they are missing."""
    folder = paths.cache() / "bin" / f"docker-{_SUITE}"
    with locks.held("docker", seconds=600):
        if not folder.exists():
            unfinished = folder.with_name(".docker")
            shutil.rmtree(unfinished, ignore_errors=True)
            unfinished.mkdir(parents=True)
            packages.unpack(_PACKAGES, unfinished, progress, _SUITE)
            unfinished.rename(folder)
    return folder
