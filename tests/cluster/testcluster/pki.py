"""Creates the certificates of a cluster with openssl. Keys use P-256, since RSA is slow."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterable
from pathlib import Path

from . import packages, processes
from .errors import ClusterError, Unavailable

DAYS = 30
"""How long certificates are valid; a test cluster does not live that long."""


class Authority:
    """A certificate authority, which keeps its files in ``folder``."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.certificate = folder / "ca.crt"
        self.key = folder / "ca.key"

    def create(self) -> None:
        """Make the authority and the key pair that signs service account tokens."""
        self.folder.mkdir(mode=0o700, exist_ok=True)
        self._key(self.key)
        name = ("-subj", "/CN=testcluster-ca", "-days", str(DAYS))
        usage = ("-addext", "keyUsage=critical,keyCertSign")  # Python 3.13 demands it
        _openssl("req", "-x509", "-new", "-key", self.key, "-out", self.certificate, *name, *usage)
        tokens = self.folder / "sa.key"
        self._key(tokens)
        _openssl("pkey", "-in", tokens, "-pubout", "-out", self.folder / "sa.pub")

    def issue(
        self,
        name: str,
        *,
        user: str,
        groups: Iterable[str] = (),
        addresses: Iterable[str] = (),
        hosts: Iterable[str] = (),
    ) -> tuple[Path, Path]:
        """Certificate and key, ``name.crt`` and ``name.key``, for ``user`` in ``groups``.

        With ``addresses`` or ``hosts`` it serves as a server's certificate as well.
        """
        certificate, key = self.folder / f"{name}.crt", self.folder / f"{name}.key"
        names = [f"IP:{address}" for address in addresses] + [f"DNS:{host}" for host in hosts]
        usage = "clientAuth,serverAuth" if names else "clientAuth"
        lines = ["basicConstraints=CA:FALSE", f"extendedKeyUsage={usage}"]
        if names:
            lines.append("subjectAltName=" + ",".join(names))
        self._key(key)
        with tempfile.TemporaryDirectory(dir=self.folder) as temporary:
            extensions, request = Path(temporary) / "ext", Path(temporary) / "csr"
            extensions.write_text("\n".join(lines) + "\n")
            owner = subject(user, groups)
            _openssl("req", "-new", "-utf8", "-key", key, "-out", request, "-subj", owner)
            _openssl(
                *("x509", "-req", "-in", request, "-days", str(DAYS), "-out", certificate),
                *("-CA", self.certificate, "-CAkey", self.key, "-extfile", extensions),
                # Random numbers do not need a file with a counter.
                *("-set_serial", f"0x{os.urandom(16).hex()}"),
            )
        return certificate, key

    def _key(self, path: Path) -> None:
        # Create the file with restricted permissions before openssl writes the key.
        path.unlink(missing_ok=True)
        os.close(os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600))
        _openssl("genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256", "-out", path)


def subject(user: str, groups: Iterable[str] = ()) -> str:
    """The subject of a client certificate: Kubernetes takes O for groups and CN for the user."""
    parts = [f"/O={_escaped(group)}" for group in groups]
    return "".join(parts) + f"/CN={_escaped(user)}"


def _escaped(text: str) -> str:
    if not text or "\n" in text:
        raise ClusterError(f"user or group {text!r}: must be one line and not empty")
    return "".join(f"\\{c}" if c in "/\\+=" else c for c in text)


def _openssl(*arguments: str | Path) -> None:
    program = packages.program("openssl")
    if not program:
        raise Unavailable("needs openssl for certificates: as root: apt-get install openssl")
    processes.output([program, *map(str, arguments)])
