"""Sets up and removes one device. Each step checks the current state, so it is safe to repeat."""

import contextlib
import fcntl
import os
import signal
import sys
from pathlib import Path

from dra_driver import api

DAEMON = Path(__file__).with_name("usaged.py")


class Pad:
    """A tmpfs and its daemon."""

    def __init__(self, folder: Path) -> None:
        self.data = folder / "data"
        # The daemon is root, so it opens nothing in a folder where a pod could put a link.
        self.pipe = folder / "daemon" / "usage"
        self._pid_file = folder / "pid"

    def mount(self, mebibytes: int) -> None:
        self.data.mkdir(parents=True, exist_ok=True)
        if not self.data.is_mount():
            options = f"size={mebibytes}m,nosuid,nodev"
            command = ["mount", "-t", "tmpfs", "-o", options, "scratch", str(self.data)]
            api.run_command(command, timeout=10)
        # Set the SELinux label after mounting, because a mount hides the directory's own label.
        api.label_for_pods(self.data, writable=True)

    def unmount(self) -> None:
        if self.data.is_mount():
            api.run_command(["umount", str(self.data)], timeout=10)

    def start_daemon(self) -> None:
        self.pipe.parent.mkdir(exist_ok=True)
        # New pipes inherit the directory's label. An earlier daemon may have left one without it.
        api.label_for_pods(self.pipe.parent, writable=True)
        api.label_for_pods(self.pipe, writable=True)
        if not self.has_daemon():
            paths = (DAEMON, self.data, self.pipe, self._pid_file)
            api.run_command([sys.executable, "-I", *map(str, paths)], timeout=30)

    def stop_daemon(self) -> None:
        if not self.has_daemon():
            return
        with self._pid_file.open() as file:
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(file.read()), signal.SIGKILL)
            fcntl.flock(file, fcntl.LOCK_SH)  # waits until the daemon has exited

    def has_daemon(self) -> bool:
        """Returns whether the daemon is running, which it shows by locking its PID file.

        The PID alone proves nothing: after a restart of the pod, another process may have it.
        """
        try:
            with self._pid_file.open() as file:
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
        except FileNotFoundError:
            return False
        return False
