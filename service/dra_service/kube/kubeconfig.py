"""Finds the cluster and user to connect with, from kubeconfig files and flags, as kubectl does.

The ``kubernetes`` package merges files in another order, and knows neither flags nor impersonation.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import yaml

from dra_core import input_limits
from dra_core.errors import InvalidValue
from dra_service import limited_files, yaml_checks

Entry = Mapping[str, Any]

ACCOUNT: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount")
#: libyaml accepts tabs where kubectl does, such as in JSON.
_SafeLoader: Final[Any] = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
#: For each kind of entry, the fields with a path, which is relative to the file of the entry.
_PATHS: Final = {
    "cluster": ("certificate-authority",),
    "context": (),
    "user": ("client-certificate", "client-key", "tokenFile"),
}
#: A flag for the key also cancels these fields of the file.
_REPLACES: Final = {
    "server": ("tls-server-name",),
    "certificate-authority": ("certificate-authority-data", "insecure-skip-tls-verify"),
    "insecure-skip-tls-verify": ("certificate-authority", "certificate-authority-data"),
    "client-certificate": ("client-certificate-data",),
    "client-key": ("client-key-data",),
    "token": ("tokenFile",),
}


class LimitedLoader(yaml_checks.Limited, _SafeLoader):  # type: ignore[misc]
    """The loader for kubectl's own files."""


@dataclass(frozen=True, slots=True)
class Flags:
    """kubectl's flags. ``names`` selects a context, cluster or user; the others replace fields."""

    kubeconfig: Path | None = None
    names: Mapping[str, str] = field(default_factory=dict)
    cluster: Entry = field(default_factory=dict)
    user: Entry = field(default_factory=dict, repr=False)
    kuberc: Path | None = None


@dataclass(frozen=True, slots=True)
class Target:
    """A cluster and a user with the fields of a kubeconfig. ``source`` is for messages."""

    cluster: Entry
    user: Entry = field(default_factory=dict, repr=False)
    namespace: str = "default"
    context: str = ""
    source: str = "the flags"
    #: The file that has the user, and the user's name in it.
    origin: tuple[Path, str] | None = None
    kuberc: Path | None = None


@dataclass(slots=True)
class _Files:
    current_context: str = ""
    #: Clusters, contexts and users by kind and name, with absolute paths.
    entries: dict[str, dict[str, Any]] = field(default_factory=lambda: {k: {} for k in _PATHS})
    #: The file of each user.
    origins: dict[str, Path] = field(default_factory=dict)

    def entry(self, kind: str, name: str) -> Entry:
        """Raises LookupError."""
        known = self.entries[kind]
        if name not in known:
            raise LookupError(f"it has no {kind} {name!r} (known: {', '.join(known) or 'none'})")
        return dict(known[name])


def resolve(flags: Flags) -> Target:
    """Use ``--kubeconfig``, else the files of ``$KUBECONFIG``, else ``~/.kube/config``.

    In a pod, its service account is used if these name no cluster. Raises InvalidValue.
    """
    paths = _paths(flags.kubeconfig)
    found = [path for path in paths if flags.kubeconfig or not _is_missing(path)]
    files, source = _load(found), os.pathsep.join(map(str, found or paths))
    try:
        name = flags.names.get("context", files.current_context or None)
        context = {} if name is None else files.entry("context", name)
        cluster, user = (_entry(files, kind, flags, context) for kind in ("cluster", "user"))
    except LookupError as error:
        raise refusal(source, str(error)) from error
    namespace = str(context.get("namespace") or "")
    if not (cluster or "server" in flags.cluster) and name is None and _is_in_pod():
        name, source, (cluster, user) = "in-cluster", "the pod's service account", _of_pod()
    cluster, user = _replaced(cluster, flags.cluster), _replaced(user, flags.user)
    if not cluster.get("server"):
        if not (master := os.environ.get("KUBERNETES_MASTER")):
            raise refusal(source, _why_no_server(name, found))
        cluster = {**cluster, "server": master}
    user_name = flags.names.get("user", str(context.get("user")))
    origin = (files.origins[user_name], user_name) if user_name in files.origins else None
    namespace = namespace or _default_namespace()
    return Target(cluster, user, namespace, name or "", source, origin, flags.kuberc)


def home_file(name: str) -> Path:
    # Not Path.home(): it fails for a UID without a user, as in a container.
    return Path(os.path.expanduser("~"), ".kube", name)  # noqa: PTH111


def refusal(where: object, why: str | None) -> InvalidValue:
    return InvalidValue(
        f"cannot load credentials from {where}: {why}; set --kubeconfig to a valid kubeconfig file"
    )


def _entry(files: _Files, kind: str, flags: Flags, context: Entry) -> Entry:
    """The context may name an unknown user, and with ``--server`` an unknown cluster."""
    if kind in flags.names:
        return files.entry(kind, flags.names[kind])
    name = str(context.get(kind) or "")
    if name and kind == "cluster" and "server" not in flags.cluster:
        return files.entry(kind, name)
    return dict(files.entries[kind].get(name, {}))


def _replaced(entry: Entry, given: Entry) -> Entry:
    cancelled = {name for key in given for name in _REPLACES.get(key, ())}
    return {**{key: value for key, value in entry.items() if key not in cancelled}, **given}


def _why_no_server(context: str | None, found: list[Path]) -> str:
    if context is not None:
        return f"context {context!r} has no server"
    if not found and os.environ.get("KUBERNETES_SERVICE_HOST"):
        return f"there is no such file, and the pod has no token in {ACCOUNT}"
    if not found:
        return "No such file or directory"
    return "it has no current context (kubectl config use-context)"


def _is_in_pod() -> bool:
    variables = ("KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT")
    return all(map(os.environ.get, variables)) and (ACCOUNT / "token").is_file()


def _of_pod() -> tuple[Entry, Entry]:
    host, port = os.environ["KUBERNETES_SERVICE_HOST"], os.environ["KUBERNETES_SERVICE_PORT"]
    server = f"https://[{host}]:{port}" if ":" in host else f"https://{host}:{port}"
    cluster = {"server": server, "certificate-authority": str(ACCOUNT / "ca.crt")}
    return cluster, {"tokenFile": str(ACCOUNT / "token")}


def _default_namespace() -> str:
    if not _is_in_pod():
        return "default"
    file = ACCOUNT / "namespace"
    stored = file.read_text().strip() if file.is_file() else ""
    return os.environ.get("POD_NAMESPACE") or stored or "default"


def _paths(explicit: Path | None) -> list[Path]:
    if explicit is not None:
        return [explicit]
    if not (listed := os.environ.get("KUBECONFIG")):
        return [home_file("config")]
    if not (paths := [Path(path) for path in listed.split(os.pathsep) if path]):
        raise refusal(f"KUBECONFIG={listed}", "it names no file")
    return paths


def _is_missing(path: Path) -> bool:
    """A file that cannot be reached is not missing: the next one may name another cluster."""
    try:
        path.stat()
    except PermissionError:
        # In a container, the home folder often belongs to another user.
        return _is_in_pod() and not os.environ.get("KUBECONFIG")
    except OSError as error:
        return isinstance(error, FileNotFoundError | NotADirectoryError)
    return False


def _load(paths: list[Path]) -> _Files:
    """The first file that has a key wins. Of each, only the first YAML document is read."""
    merged = _Files()
    for path in paths:
        try:
            text = limited_files.read_text(path, input_limits.MAX_CONFIG_SIZE)
        except OSError as error:
            raise refusal(path, error.strerror) from error
        try:
            content = next(yaml.load_all(text, LimitedLoader), None) or {}
            _merge(merged, content, path.absolute().parent)
        except yaml.MarkedYAMLError as error:  # its text would show a line, which may be a token
            line = error.problem_mark.line + 1 if error.problem_mark else 1
            hint = yaml_checks.paste_hint(text)
            raise refusal(path, f"line {line} is not valid YAML{hint}") from error
        except (yaml.YAMLError, RecursionError, ValueError) as error:
            raise refusal(path, str(error).strip().splitlines()[0]) from error
        merged.origins = dict.fromkeys(merged.entries["user"], path.absolute()) | merged.origins
    return merged


def _merge(merged: _Files, content: object, folder: Path) -> None:
    if not isinstance(content, dict):
        raise ValueError("it is not a YAML mapping")  # noqa: TRY004
    merged.current_context = merged.current_context or str(content.get("current-context") or "")
    for kind, known in merged.entries.items():
        items = content.get(f"{kind}s") or []
        if not isinstance(items, list) or not all(
            isinstance(item, dict) and isinstance(item.get(kind) or {}, dict) for item in items
        ):
            raise ValueError(f"'{kind}s' is not a list of mappings with 'name' and {kind!r}")
        names = [str(item.get("name")) for item in items]
        for name, item in zip(names, items, strict=True):
            if names.count(name) > 1:
                raise ValueError(f"it has two {kind}s named {name!r}")
            known.setdefault(name, _resolved(kind, item.get(kind) or {}, folder))


def _resolved(kind: str, entry: dict[str, Any], folder: Path) -> dict[str, Any]:
    paths = {key: str(folder / str(entry[key])) for key in _PATHS[kind] if entry.get(key)}
    plugin = entry.get("exec")
    if isinstance(plugin, dict) and os.sep in (command := str(plugin.get("command"))):
        return entry | paths | {"exec": plugin | {"command": str(folder / command)}}
    return entry | paths
