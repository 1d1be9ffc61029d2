"""Builds Kubernetes, etcd and containerd from Go modules.

The folder of a build has a hash of the inputs in its name (module files, source, flags, Go
version), so every change leads to a new build. A lock prevents two runs from building the same
target at the same time: the second run waits and reports the progress of the first.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import shutil
import subprocess
import tempfile
import threading
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from . import locks, paths, versions
from .errors import BuildFailed, ClusterError, Unavailable
from .progress import TICK, Progress


@dataclass(frozen=True)
class Target:
    """A Go module and the programs that are built from it.

    ``stamps`` are ``-X`` flags of the linker, ``links`` other names of the programs. With ``tools``
    the programs are the ``tool`` entries of go.mod, otherwise the ``main`` package. ``takes`` says
    how long the first build takes on 2 cores. ``folder`` is the folder of go.mod, if it is not in
    ``go/``.
    """

    name: str
    stamps: tuple[str, ...] = ()
    links: tuple[tuple[str, str], ...] = ()
    tools: bool = False
    takes: str = "about 13 minutes"
    folder: Path | None = None
    flags: tuple[str, ...] = ()

    @property
    def source(self) -> Path:
        """The folder with go.mod."""
        return self.folder or paths.SOURCES / self.name


def _kubernetes_stamps(version: versions.Version) -> tuple[str, ...]:
    major, minor, _ = version.number.split(".", 2)
    return tuple(
        f"{package}.{key}={value}"
        for package in ("k8s.io/component-base/version", "k8s.io/client-go/pkg/version")
        for key, value in (
            ("gitVersion", f"v{version.number}"),
            ("gitMajor", major),
            ("gitMinor", minor),
        )
    )


def _kubernetes(version: versions.Version) -> Target:
    links = tuple((component, "kube") for component in version.components)
    flags = ("-gcflags=all=-N -l -dwarf=false",) if version.number in versions.OTHERS else ()
    return Target(version.module, _kubernetes_stamps(version), links, flags=flags)


TARGETS = {target.name: target for target in map(_kubernetes, versions.VERSIONS.values())}
TARGETS["tools"] = Target(
    "tools",
    (
        "github.com/containerd/containerd/v2/version.Version=v2.4.2",
        "sigs.k8s.io/cri-tools/pkg/version.Version=v1.37.0",
    ),
    (("etcd", "server"),),
    tools=True,
    takes="about 4 minutes",
)
TARGETS["kind"] = Target(
    "kind",
    _kubernetes_stamps(versions.find(versions.DEFAULT)),
    tools=True,
    takes="about 1 minute after kube-1.37",
)
TARGETS["helm"] = Target("helm", tools=True, takes="about 3 minutes after kube-1.37")


def key(target: Target, go_version: str) -> str:
    """A hash of everything that the programs of the target are built from."""
    parts = [
        target.name,
        go_version,
        *target.stamps,
        repr(target.links),
        repr(_FLAGS + target.flags),
    ]
    files = sorted(p for p in target.source.rglob("*") if p.suffix in {".mod", ".sum", ".go"})
    return digest([*parts, *(file.read_bytes() for file in files)])


def digest(parts: Iterable[bytes | str]) -> str:
    """A short hash of the inputs of a result, for its name in the cache."""
    hashed = hashlib.sha256()
    for part in parts:
        content = part.encode() if isinstance(part, str) else part
        hashed.update(len(content).to_bytes(8, "big") + content)
    return hashed.hexdigest()[:16]


_FLAGS = ("-mod=readonly", "-buildvcs=false", "-trimpath")
_ENVIRONMENT = {"CGO_ENABLED": "0", "GOFLAGS": "", "GOWORK": "off"}


def _environment(target: Target) -> dict[str, str]:
    """The installed Go builds a module, unless go.mod names a toolchain, which Go downloads."""
    named = re.search(r"^toolchain (\S+)$", (target.source / "go.mod").read_text(), re.MULTILINE)
    return os.environ | _ENVIRONMENT | {"GOTOOLCHAIN": named[1] if named else "local"}


def command(target: Target, output: Path) -> list[str]:
    """The ``go build`` that puts the programs of ``target`` into the folder ``output``."""
    linker = " ".join(["-s", "-w", *(f"-X {stamp}" for stamp in target.stamps)])
    where = f"{output}/" if target.tools else str(output / "kube")
    what = "tool" if target.tools else "."
    return ["go", "build", "-v", *_FLAGS, *target.flags, "-ldflags", linker, "-o", where, what]


def go_version(target: Target) -> str:
    """The version of the installed Go.

    Raises :class:`Unavailable` if it is missing or older than the version in go.mod.
    """
    needed = re.search(r"^go (\S+)$", (target.source / "go.mod").read_text(), re.MULTILINE)
    wanted = needed[1] if needed else "1.26"
    if not shutil.which("go"):
        raise Unavailable(f"needs Go {wanted} or newer: no go in PATH ({os.environ.get('PATH')})")
    done = _go(target, "env", "GOVERSION")
    found = done.stdout.strip()
    if done.returncode != 0 or _numbers(found) < _numbers(wanted):
        answer = found or done.stderr.strip()
        raise Unavailable(f"needs Go {wanted} or newer: go in PATH is {answer}")
    return found


def _numbers(version: str) -> tuple[int, ...]:
    return tuple(int(number) for number in re.findall(r"\d+", version)[:3])


def module_folder(name: str, module: str) -> Path:
    """The folder with the source of ``module``, which the target ``name`` requires."""
    done = _go(find(name), "mod", "download", "-json", module)
    if done.returncode != 0:
        raise BuildFailed(f"{name}: go mod download {module}{_reason(done.stderr.splitlines())}")
    return Path(json.loads(done.stdout)["Dir"])


def result(name: str) -> Path:
    """The folder for the programs of the target ``name``, which may not be built yet."""
    return _result(find(name))


def _result(target: Target) -> Path:
    return paths.cache() / "bin" / f"{target.name}-{key(target, go_version(target))}"


def find(name: str) -> Target:
    """The target called ``name``."""
    try:
        return TARGETS[name]
    except KeyError:
        raise ClusterError(f"no target {name}: choose from {', '.join(TARGETS)}, all") from None


def ensure(name: str, progress: Progress) -> Path:
    """The folder with the programs of target ``name``, which are built if they are missing."""
    return provide(find(name), progress)


def provide(target: Target, progress: Progress) -> Path:
    """:func:`ensure` for any target; the program of a ``main`` package is called ``kube``."""
    name, folder = target.name, _result(target)
    if folder.exists():
        return folder
    note = paths.cache() / "log" / f"build-{name}.progress"
    text = f"{name}: another run builds it"
    with locks.held(f"build-{name}", waiting=lambda: progress.say(f"{text}: {_last(note)}")):
        if not folder.exists():
            _build(target, folder, note, progress)
    return folder


def _last(note: Path) -> str:
    try:
        return note.read_text().strip()
    except FileNotFoundError:
        return "just begun"


def _build(target: Target, folder: Path, note: Path, progress: Progress) -> None:
    note.parent.mkdir(parents=True, exist_ok=True)
    folder.parent.mkdir(parents=True, exist_ok=True)
    progress.say(f"{target.name}: building, {target.takes} on 2 cores if nothing is cached")
    with tempfile.TemporaryDirectory(dir=folder.parent, prefix=f".{target.name}-") as temporary:
        output = Path(temporary) / "bin"
        output.mkdir()
        _run(target, output, note, progress)
        for link, program in target.links:
            (output / link).symlink_to(program)
        output.rename(folder)
    note.unlink(missing_ok=True)
    for old in folder.parent.glob(f"{target.name}-*"):
        if old != folder and re.fullmatch(r"[0-9a-f]{16}", old.name[len(target.name) + 1 :]):
            _forget(old, progress)
    progress.say(f"{target.name}: built into {folder}")


def _forget(old: Path, progress: Progress) -> None:
    """Remove an outdated result unless one of its programs is running."""
    for link in Path("/proc").glob("[0-9]*/exe"):
        try:
            if link.readlink().is_relative_to(old):
                return
        except OSError:
            continue
    progress.say(f"removing the older {old}")
    shutil.rmtree(old, ignore_errors=True)


def _go(target: Target, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["go", *arguments],
        cwd=target.source,
        env=_environment(target),
        capture_output=True,
        text=True,
        check=False,
    )


def _run(target: Target, output: Path, note: Path, progress: Progress) -> None:
    """Run ``go build`` and report its progress; raises :class:`BuildFailed`."""
    compiled: list[str] = []
    messages: list[str] = []
    total, packages = 0, "tool" if target.tools else "."
    finished = threading.Event()

    def report() -> None:
        while not finished.wait(TICK):
            now = "downloading modules"
            if total:
                at = f", at {compiled[-1]}" if compiled else ""
                now = f"{len(compiled)} of at most {total} packages compiled{at}"
            note.write_text(now + "\n")
            progress.say(f"{target.name}: {now}")

    clock = threading.Thread(target=report, daemon=True)
    clock.start()
    try:
        total = len(_go(target, "list", "-mod=readonly", "-deps", packages).stdout.split())
        status = _go_build(target, output, compiled, messages)
    finally:
        finished.set()
        clock.join()
    if status != 0:
        raise BuildFailed(f"{target.name}: go build failed{_reason(messages)}")


def _go_build(target: Target, output: Path, compiled: list[str], messages: list[str]) -> int:
    """Run ``go build`` and add its output to the two lists; returns the exit status."""
    with subprocess.Popen(
        command(target, output),
        cwd=target.source,
        env=_environment(target),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        assert process.stderr is not None
        try:
            for line in process.stderr:
                # -v prints the import path of each package; lines with spaces are messages.
                (messages if " " in line.strip() else compiled).append(line.strip())
        except BaseException:
            process.terminate()
            raise
    return process.returncode


def _reason(messages: list[str]) -> str:
    shown = [line for line in messages if not line.startswith("go: downloading")][-12:]
    text = "\n".join(shown)
    if re.search(r"dial tcp|no such host|proxyconnect|i/o timeout|TLS handshake", text):
        return f": the Go module proxy (GOPROXY) was not reached\n{text}"
    if "no space left" in text:
        return f": the disk is full; the Go build cache takes about 4 GB\n{text}"
    return f":\n{text}"


def names(word: str) -> Iterator[str]:
    """The targets for ``word``: a name, ``default`` (no older Kubernetes) or ``all``."""
    if word in {"default", "all"}:
        first = ("tools", versions.find(versions.DEFAULT).module, "kind", "helm")
        yield from first if word == "default" else dict.fromkeys((*first, *reversed(TARGETS)))
    else:
        yield find(word).name
