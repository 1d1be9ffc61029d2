"""Stands for a vendor's daemon: tells each reader of a named pipe how full a file system is.

    python usaged.py MOUNT PIPE PID_FILE

The command returns once the daemon serves. The daemon keeps PID_FILE locked as long as it lives.
"""

import contextlib
import fcntl
import os
import shutil
import sys
from pathlib import Path


def main(mount: Path, pipe: Path, pid_file: Path) -> None:
    """Fork the daemon, which answers readers until it is killed."""
    with pid_file.open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not pipe.exists():  # readers may already be waiting at an earlier daemon's pipe
            replace_pipe(pipe)
        if os.fork():  # this is not the driver's process, so it may fork
            return
        pid_file.write_text(str(os.getpid()))
        # Close stdout and stderr, because the driver's `run_command` waits for that.
        null = os.open(os.devnull, os.O_WRONLY)
        os.dup2(null, sys.stdout.fileno())
        os.dup2(null, sys.stderr.fileno())
        while True:
            answer(mount, pipe)


def answer(mount: Path, pipe: Path) -> None:
    """Wait for a reader of the pipe, and send it the file system's usage."""
    with contextlib.suppress(BrokenPipeError), pipe.open("w") as reader:
        replace_pipe(pipe)  # otherwise a slow reader would get the next answer, too
        usage = shutil.disk_usage(mount)
        reader.write(f"{usage.used} of {usage.total} bytes used\n")


def replace_pipe(pipe: Path) -> None:
    new = pipe.with_suffix(".new")
    new.unlink(missing_ok=True)
    os.mkfifo(new, 0o644)
    new.replace(pipe)


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
