"""Isolates the tests from the settings of the user's shell.

``tests/conftest.py`` calls :func:`isolate`. ``make test`` also starts through this program, because
Python, pytest and the linters read some settings before any test code runs:

    plain_shell.py COMMAND [ARGUMENT...]
"""

from __future__ import annotations

import fnmatch
import os
import sys
import time
from typing import Final

_REMOVED: Final = (
    # Colours and the terminal.
    *("*COLOR*", "COLUMNS", "LINES"),
    # The locale.
    *("LC_*", "LANGUAGE", "PYTHONIOENCODING", "PYTHONUTF8"),
    # The user's cluster, and the settings of our programs, as `dra sandbox up` sets them.
    *("KUBE*", "POD_NAMESPACE", "NODE_NAME", "DRA_*", "KOPF_*", "KIND_*"),
    # These change what Python, gRPC and scripts print or do.
    *("PYTHONWARNINGS", "PYTHONDEVMODE", "PYTHONOPTIMIZE", "PYTHONFAULTHANDLER"),
    *("GRPC_TRACE", "GRPC_VERBOSITY", "BASH_ENV", "CDPATH"),
    # git sets these for its hooks.
    *("GIT_DIR", "GIT_INDEX_FILE", "GIT_WORK_TREE"),
)
_FIXED: Final = {
    "LANG": "C.UTF-8",
    "TERM": "xterm",
    "TZ": "UTC",
    # If these were unset, programs would read the files in ~/.kube.
    "KUBECONFIG": os.devnull,
    "KUBERC": "off",
    # Some tests commit to temporary repositories.
    "GIT_CONFIG_PARAMETERS": f"'commit.gpgsign=false' 'core.hooksPath={os.devnull}'",
}
_LOOPBACK: Final = ("localhost", "127.0.0.1", "::1", "[::1]")


def isolate() -> None:
    """Gives this process and its children the same environment and umask in every shell."""
    for pattern in _REMOVED:
        for name in fnmatch.filter(list(os.environ), pattern):
            del os.environ[name]
    os.environ.update(_FIXED)
    time.tzset()
    os.umask(0o022)
    _bypass_proxy_for_loopback()


def _bypass_proxy_for_loopback() -> None:
    """Keeps the tests' own requests away from a proxy, which downloads still need."""
    listed = os.environ.get("no_proxy") or os.environ.get("NO_PROXY", "")
    hosts = [host for host in listed.split(",") if host]
    if hosts != ["*"]:  # it means "all hosts" only if it stands alone
        hosts += [host for host in _LOOPBACK if host not in hosts]
    for name in ("no_proxy", "NO_PROXY"):
        os.environ[name] = ",".join(hosts)


if __name__ == "__main__":
    isolate()
    os.execvp(sys.argv[1], sys.argv[1:])  # noqa: S606 - the command of the Makefile
