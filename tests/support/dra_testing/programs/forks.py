"""Starts the driver and the operator without waiting for their imports.

Imports take most of the processor time of a short test. So a helper process, which runs this file,
imports a program once and forks for each start. The child gets its arguments, environment and
output files, and then runs and exits like ``python -m``.

Benchmarks, ``make soak`` and the tests in ``e2e`` start a new interpreter each time, and so does
any command with a prefix such as ``env``. Use that to measure memory or the time of a start.
"""

from __future__ import annotations

import atexit
import gc
import importlib
import json
import os
import runpy
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

#: The programs that are forked, and the module that their helper imports.
_IMPORTS = {
    "dra_driver": "dra_driver.app",
    "dra_operator": "dra_operator.app",
    "dra_testing.sample_drivers.pools_driver": "dra_driver.app",
    "dra_testing.sample_drivers.faulty_driver": "dra_driver.app",
    "dra_testing.sample_drivers.unreliable_driver": "dra_driver.app",
    "dra_testing.sample_drivers.vendor_driver": "dra_driver.app",
}
#: Variables that are read before a program runs. Each combination of values has its own helper.
_READ_EARLY = ("PYTHON", "GRPC_", "SSL_", "LANG", "LC_", "TZ")
_helpers: dict[object, _Helper] = {}


def start(
    command: Sequence[str], environment: Mapping[str, str], stdout: Path, stderr: Path
) -> subprocess.Popen[bytes] | Fork:
    """Starts a process without input. Its output is appended to the files."""
    test = os.environ.get("PYTEST_CURRENT_TEST", "")
    quick = test and "e2e/" not in test and "DRAGOMAN_SOAK" not in os.environ
    with stdout.open("ab") as out, stderr.open("ab") as err:
        if not (quick and [*command[:2]] == [sys.executable, "-m"] and command[2] in _IMPORTS):
            return subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=out, stderr=err, env=environment
            )
    early = frozenset(item for item in environment.items() if item[0].startswith(_READ_EARLY))
    key = _IMPORTS[command[2]], early
    if key not in _helpers:
        _helpers[key] = _Helper(key[0], environment)
    pid = _helpers[key].ask(
        arguments=[*map(str, command[2:])],
        environment=dict(environment),
        folder=str(Path.cwd()),
        streams=[os.devnull, str(stdout), str(stderr)],
    )
    return Fork(_helpers[key], pid)


class Fork:
    """The methods of ``subprocess.Popen`` that tests need."""

    def __init__(self, helper: _Helper, pid: int) -> None:
        self._helper, self._lock = helper, threading.Lock()
        self.pid = pid
        self.returncode: int | None = None

    def poll(self) -> int | None:
        with self._lock:
            if self.returncode is None:
                self.returncode = self._helper.ask(poll=self.pid)
        return self.returncode

    def wait(self, timeout: float = 300.0) -> int:
        end = time.monotonic() + timeout
        while (status := self.poll()) is None:
            if time.monotonic() > end:
                raise subprocess.TimeoutExpired(f"process {self.pid}", timeout)
            time.sleep(0.01)
        return status

    def send_signal(self, number: int) -> None:
        with self._lock:  # the PID is not reused before a poll has seen the end
            if self.returncode is None:
                os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


class _Helper:
    def __init__(self, module: str, environment: Mapping[str, str]) -> None:
        self._lock = threading.Lock()
        self._process = subprocess.Popen(
            [sys.executable, "-P", __file__, module],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=environment,
            text=True,
        )
        atexit.register(self._process.communicate)

    def ask(self, **request: Any) -> Any:
        assert self._process.stdin
        assert self._process.stdout
        with self._lock:
            self._process.stdin.write(json.dumps(request) + "\n")
            self._process.stdin.flush()
            return json.loads(self._process.stdout.readline())


def _serve() -> dict[str, Any]:
    """Answers requests until the end of input. Returns only in a child, with its request."""
    importlib.import_module(sys.argv[1])
    importlib.import_module("dra_service.kube.transport")  # programs load it when they connect
    gc.freeze()  # or each child copies all memory in its first collection
    for line in sys.stdin:
        request = json.loads(line)
        if "poll" in request:
            ended, status = os.waitpid(request["poll"], os.WNOHANG)
            answer = os.waitstatus_to_exitcode(status) if ended else None
        elif (answer := os.fork()) == 0:
            return request
        os.write(1, f"{json.dumps(answer)}\n".encode())
    sys.exit()


def _run(
    arguments: list[str], environment: dict[str, str], folder: str, streams: list[str]
) -> None:
    for number, name in enumerate(streams):
        opened = os.open(name, os.O_RDWR | os.O_APPEND)
        os.dup2(opened, number)
        os.close(opened)
    os.chdir(folder)
    os.environ.clear()
    os.environ.update({"GRPC_ENABLE_FORK_SUPPORT": "0", **environment})  # as the import has set it
    tempfile.tempdir = None
    sys.argv[:] = arguments
    runpy.run_module(arguments[0], run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    _run(**_serve())
