"""Runs a program as a new user, so that limits of processes and files affect no other program."""

from __future__ import annotations

import itertools
import os
import subprocess
from pathlib import Path

#: The kernel counts processes by user, and does not limit root: so each test uses its own user.
_users = itertools.count(4_200_000 + os.getpid() % 100_000 * 100)
_RIGHTS = "-all,+dac_override,+fowner"


class User:
    """A new user who can read all files. ``prefix`` starts a command as this user."""

    prefix: tuple[str, ...] = ()

    def __init__(self, *folders: Path) -> None:
        if os.geteuid() != 0:
            return
        number = next(_users)
        rights = [f"--{kind}={_RIGHTS}" for kind in ("inh-caps", "bounding-set", "ambient-caps")]
        self.prefix = ("setpriv", f"--reuid={number}", *rights)
        for path in folders:
            os.chown(path, number, -1)

    def limit(self, pid: int, **limits: int) -> None:
        """Set the soft limits of a running process, by prlimit's names."""
        options = [f"--{name}={value}:" for name, value in limits.items()]
        subprocess.run([*self.prefix, "prlimit", f"--pid={pid}", *options], check=True)
