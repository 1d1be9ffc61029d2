"""Runs the credential plugin of a kubeconfig, such as ``aws eks get-token``.

The ``kubernetes`` package goes on without credentials if the plugin fails, never renews a token
without an expiry, and runs the plugin for each request in a token's last five minutes.
"""

from __future__ import annotations

import json
import math
import os
import shutil
import subprocess
import sys
import threading
import time
from dataclasses import dataclass, field
from typing import Any, Final

from dra_core import times
from dra_core.errors import ApiUnauthorized
from dra_service.kube.kubeconfig import Entry

_GROUP: Final = "client.authentication.k8s.io"
_MODES: Final = ("Never", "IfAvailable", "Always")
_CLUSTER_FIELDS: Final = ("server", "tls-server-name", "insecure-skip-tls-verify", "proxy-url")
#: What plugins in Go print for a token without an expiry.
_NEVER: Final = "0001-01-01T00:00:00Z"
#: Seconds that a plugin may run without a terminal; enough for a login in a browser.
_TIMEOUT: Final = 300.0


@dataclass(frozen=True, slots=True)
class Credential:
    token: str = field(default="", repr=False)
    certificate: bytes = b""
    key: bytes = field(default=b"", repr=False)
    expires: float = math.inf


class ExecPlugin:
    """Keeps the plugin's answer until it expires or is rejected. Thread-safe.

    Raises ValueError if ``config`` is not valid. ``authority`` is the cluster's CA in base64.
    """

    def __init__(self, config: Entry, cluster: Entry, authority: str) -> None:
        self._version = config.get("apiVersion")
        if self._version not in (f"{_GROUP}/v1", f"{_GROUP}/v1beta1"):
            raise ValueError(f"exec.apiVersion is {self._version!r}, and must be {_GROUP}/v1")
        default = "IfAvailable" if self._version.endswith("beta1") else None
        self._mode = config.get("interactiveMode") or default
        if self._mode not in _MODES:
            raise ValueError(f"exec.interactiveMode must be one of {', '.join(_MODES)}")
        if not config.get("command"):
            raise ValueError("exec.command is missing")
        self._command = [str(config["command"]), *map(str, config.get("args") or ())]
        self._variables = {str(v["name"]): str(v.get("value", "")) for v in config.get("env") or ()}
        self._hint = str(config.get("installHint") or "install it, or correct the kubeconfig")
        shown = _cluster_info(cluster, authority) if config.get("provideClusterInfo") else None
        self._spec = {"cluster": shown} if shown else {}
        self._lock = threading.Lock()
        self._known: Credential | None = None

    def credential(self, *, even_expired: bool = False) -> Credential:
        """Raises ApiUnauthorized if the plugin fails."""
        with self._lock:
            if self._known is None or (time.time() >= self._known.expires and not even_expired):
                self._known = self._parse(self._run())
            return self._known

    def forget(self, token: str) -> None:
        """Run the plugin again, unless another thread has already replaced the rejected token."""
        with self._lock:
            if self._known is not None and self._known.token == token:
                self._known = None

    def _run(self) -> bytes:
        interactive = self._mode != "Never" and sys.stdin is not None and sys.stdin.isatty()
        if self._mode == "Always" and not interactive:
            raise self._failed("needs a terminal, because interactiveMode is Always")
        spec = {**self._spec, "interactive": interactive}
        info = json.dumps({"apiVersion": self._version, "kind": "ExecCredential", "spec": spec})
        # which() also finds .cmd and .bat files on Windows.
        if (program := shutil.which(self._command[0])) is None:
            raise self._failed(f"was not found; {self._hint}")
        try:
            done = subprocess.run(
                [program, *self._command[1:]],
                env={**os.environ, **self._variables, "KUBERNETES_EXEC_INFO": info},
                stdin=None if interactive else subprocess.DEVNULL,
                stdout=subprocess.PIPE,  # prompts and errors go to the user, on standard error
                timeout=None if interactive else _TIMEOUT,
                check=False,
            )
        except OSError as error:
            raise self._failed(f"cannot be started: {error.strerror}; {self._hint}") from error
        except subprocess.TimeoutExpired as error:
            raise self._failed(f"did not end within {_TIMEOUT:g} s") from error
        if done.returncode:
            raise self._failed(f"failed with status {done.returncode}; log in, and try again")
        return done.stdout

    def _parse(self, printed: bytes) -> Credential:
        try:
            answer = json.loads(printed)
            status = answer["status"]
            expires = times.parse(status.get("expirationTimestamp") or _NEVER)
            found = Credential(
                str(status.get("token") or ""),
                (status.get("clientCertificateData") or "").encode(),
                (status.get("clientKeyData") or "").encode(),
                math.inf if expires == times.FIRST else expires.timestamp(),
            )
            version = answer["apiVersion"]
        except (ValueError, LookupError, TypeError, AttributeError) as error:
            raise self._failed("printed no valid ExecCredential") from error
        if version != self._version:
            raise self._failed(f"printed {version}, but the kubeconfig asks for {self._version}")
        if bool(found.certificate) != bool(found.key) or not (found.token or found.key):
            raise self._failed("printed neither a token nor a certificate with its key")
        return found

    def _failed(self, why: str) -> ApiUnauthorized:
        return ApiUnauthorized(f"the credential plugin {self._command[0]} {why}")


def _cluster_info(cluster: Entry, authority: str) -> dict[str, Any]:
    info = {name: cluster[name] for name in _CLUSTER_FIELDS if cluster.get(name)}
    if authority:
        info["certificate-authority-data"] = authority
    for item in cluster.get("extensions") or ():
        if item.get("name") == f"{_GROUP}/exec":
            info["config"] = item.get("extension")
    return info
