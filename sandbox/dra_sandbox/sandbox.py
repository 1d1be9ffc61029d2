"""Starts, finds and stops sandboxes, for the command line, the demo and tests.

::

    with Sandbox.start("mine", nodes=("node-1",)) as sandbox:
        sandbox.run_driver("node-1", "gpu", options={"count": "4"})
        subprocess.run(["kubectl", "--kubeconfig", sandbox.kubeconfig, "get", "resourceslices"])
"""

from __future__ import annotations

import contextlib
import importlib.util
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Self

from dra_core import names
from dra_core.errors import DraError, InvalidValue
from dra_core.schema import servers
from dra_sandbox import processes

#: The components of a sandbox besides its API server.
COMPONENTS: Final = ("controllers", "kubelet", "scheduler")
#: The name of the process that runs these components.
_MAIN: Final = "sandbox"
#: Seconds within which a sandbox must be ready, and between checks.
_READY_TIMEOUT: Final = 20.0
_POLL: Final = 0.02
#: Packages that the sandbox and its programs import, and that an installation may lack.
_PACKAGES: Final = ("aiohttp", "grpc", "kopf")


class SandboxFailed(DraError):
    pass


@dataclass(frozen=True, slots=True)
class NodeFolders:
    #: Values for ``--kubelet-root`` and ``--cdi-dir`` of ``dra-driver``.
    kubelet_root: Path
    cdi: Path

    @classmethod
    def create(cls, folder: Path) -> NodeFolders:
        folders = cls(folder / "kubelet", folder / "cdi")
        for path in (folders.registry, folders.plugins, folders.cdi):
            path.mkdir(parents=True, exist_ok=True)
        return folders

    @property
    def registry(self) -> Path:
        """The folder in which drivers create their registration sockets."""
        return self.kubelet_root / "plugins_registry"

    @property
    def plugins(self) -> Path:
        """The folder in which drivers create their DRAPlugin sockets."""
        return self.kubelet_root / "plugins"


@dataclass(frozen=True, slots=True)
class Sandbox:
    """A running sandbox. It stops at the end of a ``with`` block."""

    folder: Path
    url: str
    version: str
    nodes: tuple[str, ...]
    #: Keeps the sandbox's standard input open. If this program ends, the sandbox stops, too.
    _process: subprocess.Popen[bytes] | None = field(default=None, repr=False)
    _children: list[subprocess.Popen[bytes]] = field(default_factory=list, repr=False)

    @classmethod
    def start(
        cls,
        name: str = "main",
        *,
        nodes: Sequence[str] = ("node-1", "node-2"),
        version: str = "1.37",
        feature_gates: Mapping[str, bool] | None = None,
        evict: bool = False,
        without: Sequence[str] = (),
        keep: bool = False,
        port: int = 0,
        kubeconfig: Path | None = None,
        kubelet_certificate: Path | None = None,
    ) -> Self:
        """Start a sandbox and wait until it is ready.

        The sandbox stops when this process ends, unless ``keep`` is true. To leave out some of the
        :data:`COMPONENTS`, name them in ``without``.

        ``feature_gates`` are those of DRA that differ from the defaults of the version. With
        ``evict``, pods on devices with a NoExecute taint are deleted, as kube-controller-manager
        does it. Leave it off if the operator is to evict them.

        With ``kubeconfig``, the sandbox uses the API server of an existing cluster. That server
        fetches container logs over HTTPS, so the kubelets then need ``kubelet_certificate``, a PEM
        file with certificate and key.

        Raises InvalidValue if the sandbox is already running, and SandboxFailed if it does not
        start.
        """
        missing = [package for package in _PACKAGES if importlib.util.find_spec(package) is None]
        if missing:
            raise SandboxFailed(
                f"the package {missing[0]!r} is missing; install it with: "
                "pip install 'dragoman[sandbox]'"
            )
        nodes = [names.check_node_name(node) for node in nodes]
        gates = servers.server(version, feature_gates).gates
        folder = folder_of(name)
        _create_private(folder)
        if _MAIN in processes.running(folder):
            raise InvalidValue(
                f"sandbox {name!r} is already running; run dra sandbox down --name {name}, or "
                "choose another --name"
            )
        (folder / "ready.json").unlink(missing_ok=True)
        command = [sys.executable, "-m", "dra_sandbox", str(folder), "--version", version]
        command += [f"--port={port}", *(f"--node={node}" for node in nodes)]
        command += [f"--without={component}" for component in without]
        command += [f"--feature-gates={json.dumps(gates)}", *(["--evict"] if evict else [])]
        files = {"kubeconfig": kubeconfig, "kubelet-certificate": kubelet_certificate}
        command += [f"--{option}={path}" for option, path in files.items() if path is not None]
        command += [] if keep else ["--until-end-of-input"]
        stdin = subprocess.DEVNULL if keep else subprocess.PIPE
        process = processes.launch(folder, _MAIN, command, stdin=stdin)
        end = time.monotonic() + _READY_TIMEOUT
        while process.poll() is None and time.monotonic() < end:
            found = cls.find(name)
            if found is not None:
                return cls(found.folder, found.url, found.version, found.nodes, process)
            time.sleep(_POLL)
        process.kill()
        process.communicate()
        output = processes.last_lines(folder, _MAIN) or "no output"
        if not keep:
            remove(folder)
        raise SandboxFailed(f"sandbox {name!r} did not start: {output}")

    @classmethod
    def find(cls, name: str = "main") -> Self | None:
        """Returns the sandbox with this name, or None if it is not running or not ready."""
        folder = folder_of(name)
        if _MAIN not in processes.running(folder):
            return None
        try:
            ready = json.loads((folder / "ready.json").read_bytes())
        except FileNotFoundError:
            return None
        return cls(folder, ready["url"], ready["version"], tuple(ready["nodes"]))

    @property
    def kubeconfig(self) -> Path:
        return self.folder / "kubeconfig"

    def node(self, name: str) -> NodeFolders:
        return NodeFolders.create(self.folder / name)

    def run(self, name: str, module: str, *arguments: str) -> subprocess.Popen[bytes]:
        """Run ``python -m MODULE`` with the sandbox's kubeconfig, until the sandbox stops."""
        command = [sys.executable, "-m", module, *arguments]
        environment = {"KUBECONFIG": str(self.kubeconfig)}
        self._children.append(processes.launch(self.folder, name, command, environment=environment))
        return self._children[-1]

    def run_driver(
        self,
        node: str,
        profile: str,
        options: Mapping[str, str] | None = None,
        config: Path | None = None,
    ) -> subprocess.Popen[bytes]:
        folders = self.node(node)
        return self.run(
            f"{profile}-driver-{node}",
            "dra_driver",
            f"--profile={profile}",
            f"--node-name={node}",
            f"--kubelet-root={folders.kubelet_root}",
            f"--cdi-dir={folders.cdi}",
            *(f"--option={key}={value}" for key, value in (options or {}).items()),
            *([] if config is None else [f"--config={config}"]),
        )

    def programs(self) -> dict[str, int]:
        return _programs(self.folder)

    def signal_program(self, name: str, number: signal.Signals) -> None:
        os.kill(self.programs()[name], number)

    def log(self, name: str) -> str:
        """Returns the output of a program; the name ``sandbox`` stands for the sandbox itself."""
        return processes.log(self.folder, name).read_text(errors="replace")

    def stop(self) -> None:
        processes.stop(self.folder, [_MAIN])
        if self._process is not None:
            self._process.communicate()
        stop_programs(self.folder)
        for child in self._children:
            child.kill()  # if a newer program has its name, it is still running
            child.wait()
        remove(self.folder)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()


def remove(folder: Path) -> None:
    shutil.rmtree(folder, ignore_errors=True)
    with contextlib.suppress(OSError):
        folder.parent.rmdir()


def stop_programs(folder: Path) -> None:
    processes.stop(folder, list(_programs(folder)))


def _programs(folder: Path) -> dict[str, int]:
    return {name: pid for name, pid in processes.running(folder).items() if name != _MAIN}


def folder_of(name: str) -> Path:
    """Returns the folder of a sandbox. It is the same for all processes of a user."""
    names.check_dns_label("name of a sandbox", name)
    return Path(tempfile.gettempdir()) / f"dragoman-{os.getuid()}" / name


def _create_private(folder: Path) -> None:
    """Create a folder that only this user can access, since it has PID files and sockets."""
    folder.parent.mkdir(mode=0o700, exist_ok=True)
    owner = folder.parent.lstat().st_uid
    if owner != os.getuid():
        raise InvalidValue(
            f"the folder {folder.parent} belongs to another user (UID {owner}); "
            "remove it, or set TMPDIR to another folder"
        )
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)  # remove() may have deleted the parent
