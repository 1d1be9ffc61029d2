"""Runs external programs safely from a process that serves gRPC.

Such a process must not fork in Python (``os.fork``, ``multiprocessing`` with fork, ``preexec_fn``):
the child may hang before it starts the program. ``subprocess`` without ``preexec_fn`` is safe,
because it forks in C. gRPC's own fork handlers can make the child hang, too, so they are switched
off (``GRPC_ENABLE_FORK_SUPPORT=0``).
"""

from __future__ import annotations

import contextlib
import os
import select
import selectors
import signal
import subprocess
import time
from collections.abc import Sequence

from dra_core.errors import PreparationFailed

#: An error message quotes at most this many characters of what the program wrote to standard error.
_ERROR_LENGTH = 200
#: MiB that a program may write. More could exceed the memory limit of the driver's pod.
_OUTPUT_MAX = 16


def run(argv: Sequence[str], *, timeout: float, stdin: bytes = b"") -> bytes:
    """Run a program and return its standard output. ``timeout`` is in seconds.

    Raises :class:`PreparationFailed` if the program cannot be started, fails, times out, or writes
    more than 16 MiB. In the last two cases, the program and its child processes are killed. The
    error message omits the arguments, because they may be secret. It includes the last line of
    standard error, with ``[...]`` in place of the middle if that line exceeds 200 characters.

    The call waits until the program and its child processes have closed their output. To start a
    daemon, redirect its output: ``["sh", "-c", "acmed >/dev/null 2>&1 &"]``. A daemon terminates
    with the driver's container, for example at each upgrade, while pods keep running. If
    ``prepare`` starts the daemon, call ``context.edits_changed()`` in the constructor, and have
    ``prepare`` start it unless it is already running. See ``examples/scratch``.
    """
    if isinstance(argv, str):
        raise PreparationFailed("a command must be a tuple of its words, not one string")
    program = argv[0]
    try:
        process = subprocess.Popen(
            list(argv),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
        )
    except OSError as error:
        raise PreparationFailed(f"cannot run {program!r}: {error.strerror}") from error
    with process:
        try:
            output, errors = _communicate(process, program, stdin, timeout)
        except subprocess.TimeoutExpired as error:
            status = process.poll()
            _kill_group(process)
            if status is not None:
                raise PreparationFailed(
                    f"{program!r} has ended with status {status}, but a process that it started "
                    f"still had its output open after {timeout:g} s; start a daemon with "
                    "'>/dev/null 2>&1'"
                ) from error
            raise PreparationFailed(
                f"{program!r} did not end within {timeout:g} s and was killed"
            ) from error
        except BaseException:
            _kill_group(process)
            raise
    if process.returncode:
        lines = errors.decode(errors="replace").strip().splitlines()
        last = lines[-1] if lines else ""
        if len(last) > _ERROR_LENGTH:  # the cause is often at the end
            last = f"{last[: _ERROR_LENGTH // 2]} [...] {last[-_ERROR_LENGTH // 2 :]}"
        raise PreparationFailed(f"{program!r} failed with status {process.returncode}: {last}")
    return output


def _communicate(
    process: subprocess.Popen[bytes], program: str, stdin: bytes, timeout: float
) -> tuple[bytes, bytes]:
    """Send ``stdin`` to the process, and return its standard output and error, up to 16 MiB."""
    assert process.stdin and process.stdout and process.stderr  # noqa: S101, PT018 - for mypy
    deadline = time.monotonic() + timeout
    unsent = memoryview(stdin)
    output, errors = bytearray(), bytearray()
    with selectors.PollSelector() as pipes:
        pipes.register(process.stdin, selectors.EVENT_WRITE)
        pipes.register(process.stdout, selectors.EVENT_READ, output)
        pipes.register(process.stderr, selectors.EVENT_READ, errors)
        while pipes.get_map():
            if time.monotonic() >= deadline:
                raise subprocess.TimeoutExpired(program, timeout)
            for pipe, _ in pipes.select(deadline - time.monotonic()):
                if pipe.data is None:
                    unsent = _send(pipe.fd, unsent)
                    if not unsent:
                        pipes.unregister(pipe.fd)
                        process.stdin.close()
                elif part := os.read(pipe.fd, 2**16):
                    pipe.data.extend(part)
                else:
                    pipes.unregister(pipe.fd)
            if len(output) + len(errors) > _OUTPUT_MAX * 2**20:
                raise PreparationFailed(
                    f"{program!r} wrote more than {_OUTPUT_MAX} MiB and was killed"
                )
    process.wait(deadline - time.monotonic())
    return bytes(output), bytes(errors)


def _send(descriptor: int, data: memoryview) -> memoryview:
    """Write as much of ``data`` as the pipe accepts, and return the rest."""
    try:
        return data[os.write(descriptor, data[: select.PIPE_BUF]) :]
    except BrokenPipeError:
        return data[:0]


def _kill_group(process: subprocess.Popen[bytes]) -> None:
    with contextlib.suppress(ProcessLookupError, PermissionError):  # the latter: zombies on macOS
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
