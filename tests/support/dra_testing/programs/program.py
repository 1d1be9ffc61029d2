"""Runs the driver as a separate process, as a DaemonSet does."""

from __future__ import annotations

import contextlib
import functools
import json
import os
import signal
import socket
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Self

from dra_testing.programs import forks
from testcluster.polling import wait_for

PROGRAM = (sys.executable, "-m", "dra_driver")
#: Variables of the test run that must not reach the driver.
_STRIPPED = ("KUBECONFIG", "KUBERNETES_SERVICE_HOST", "DRA_DRIVER_")


def plain_environment(more: Mapping[str, str] | None = None) -> dict[str, str]:
    """The environment of the test run without settings of drivers."""
    base = {k: v for k, v in os.environ.items() if not k.startswith(_STRIPPED)}
    return base | {"PYTHONWARNINGS": "error"} | dict(more or {})


def reserved_socket() -> socket.socket:
    """Keeps a free port from other tests. A server with SO_REUSEADDR can still listen on it."""
    reserved = socket.socket()
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reserved.bind(("127.0.0.1", 0))
    return reserved


class Program:
    """A running ``dra-driver``, or another program of dragoman that logs one JSON object a line."""

    _reserved: socket.socket | None = None

    def __init__(
        self,
        arguments: Sequence[str],
        log: Path,
        environment: Mapping[str, str] | None = None,
        program: Sequence[str] = PROGRAM,
    ) -> None:
        self._log = log
        # A process that is killed leaves its temporary files.
        own = {"TMPDIR": str(log.parent), **(environment or {})}
        self.process = forks.start([*program, *arguments], plain_environment(own), log, log)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.finish()

    @property
    def pid(self) -> int:
        return self.process.pid

    @functools.cached_property
    def port(self) -> int:
        """Where it answers probes; with ``--http-address`` and ``--log-level=debug``."""
        return int(self.wait_for("probe server started", timeout=60.0)["port"])

    def _reserve_port(self) -> None:
        """Sets ``port`` before the program starts, for a subclass that passes it as a setting."""
        self._reserved = reserved_socket()
        self.port = self._reserved.getsockname()[1]

    def get(self, path: str) -> tuple[int, str]:
        """Status and body of a probe or of the metrics; status 0 if there is no answer."""
        try:
            with urllib.request.urlopen(
                f"http://127.0.0.1:{self.port}{path}", timeout=45
            ) as answer:
                return answer.status, answer.read().decode()
        except urllib.error.HTTPError as error:
            with error:
                return error.code, error.read().decode()
        except OSError:
            return 0, "{}"

    def conditions(self, probe: str = "/readyz") -> dict[str, tuple[bool, str]]:
        """Whether each condition of a probe is met, and its message."""
        conditions = json.loads(self.get(probe)[1])["conditions"]
        return {c["name"]: (c["ok"], c["message"]) for c in conditions}

    def records(self) -> list[dict[str, Any]]:
        """What it has logged; a line that is no JSON becomes {"event": line, "raw": True}.

        The last line of a process that runs counts once it is there as a whole.
        """
        found = []
        runs = self.process.poll() is None
        text = self._log.read_bytes()
        if runs:
            text = text[: text.rfind(b"\n") + 1]
        for line in text.decode().splitlines():
            try:
                found.append(json.loads(line))
            except ValueError:
                found.append({"event": line, "raw": True})
        return found

    def events(self, event: str) -> list[dict[str, Any]]:
        """The records with this message."""
        return [r for r in self.records() if r["event"] == event]

    def wait_for(self, event: str, count: int = 1, timeout: float = 20.0) -> dict[str, Any]:
        """The ``count``-th record with this message, once it is there."""

        def probe() -> list[dict[str, Any]]:
            found = self.events(event)
            if self.process.poll() is not None and len(found) < count:
                raise RuntimeError(f"the driver ended: {self._log.read_text()[-2000:]}")
            return found[count - 1 :]

        return wait_for(f"driver logs {event!r}", probe, timeout)[0]

    def signal(self, number: signal.Signals) -> None:
        self.process.send_signal(number)

    def stop(self, timeout: float = 40.0) -> int:
        """SIGTERM, and the exit status."""
        if self.process.poll() is None:
            self.process.terminate()
        return self.process.wait(timeout)

    def kill(self) -> None:
        """SIGKILL, as a crash."""
        self.process.kill()
        self.process.wait(10)

    def finish(self) -> None:
        """End the process if it runs, by SIGKILL if need be."""
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.stop(10)
        if self.process.poll() is None:
            self.kill()
        if self._reserved is not None:
            self._reserved.close()


def serving(driver: Program) -> Program:
    """Returns the driver, once it serves the kubelet."""
    driver.wait_for("serving")
    return driver
