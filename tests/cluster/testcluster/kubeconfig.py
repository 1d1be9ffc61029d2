"""Writes kubeconfig files, as JSON and with embedded certificates, so that they can be copied."""

from __future__ import annotations

import base64
import json
import os
from collections.abc import Iterable
from pathlib import Path

from .pki import Authority


def write(
    path: Path,
    server: str = "http://127.0.0.1:1",
    user: str = "test",
    *,
    authority: Authority | None = None,
    **credentials: str,
) -> Path:
    """Write a kubeconfig that only its owner can read; the default server is unreachable."""
    cluster = {"server": server}
    if authority:
        cluster["certificate-authority-data"] = _encoded(authority.certificate)
    content = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "testcluster", "cluster": cluster}],
        "users": [{"name": user, "user": credentials}],
        "contexts": [{"name": "default", "context": {"cluster": "testcluster", "user": user}}],
        "current-context": "default",
    }
    temporary = path.with_name(f".{path.name}.{os.getpid()}")
    descriptor = os.open(temporary, os.O_CREAT | os.O_WRONLY | os.O_TRUNC, 0o600)
    with os.fdopen(descriptor, "w") as file:
        json.dump(content, file, indent=2)
    temporary.replace(path)
    return path


def issue(
    path: Path, server: str, authority: Authority, user: str, groups: Iterable[str] = ()
) -> Path:
    """Write a kubeconfig with a new client certificate, which has the name of the file."""
    certificate, key = authority.issue(path.name, user=user, groups=groups)
    data = {"client-certificate-data": _encoded(certificate), "client-key-data": _encoded(key)}
    return write(path, server, user, authority=authority, **data)


def _encoded(path: Path) -> str:
    return base64.b64encode(path.read_bytes()).decode()
