"""Driver, operator and ``dra`` can run inside another program, such as a test."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from dra_sandbox.sandbox import Sandbox
from dra_testing.driver.node_folders import DriverHarness
from testcluster.api import Api
from testcluster.polling import wait_for

pytestmark = pytest.mark.slow

HOST = """
import concurrent.futures, gc, logging, os, signal, sys, structlog
import dra_cli.app as cli, dra_driver.app as driver, dra_operator.app as operator
from dra_service.process.program import Control

def state():
    handlers = [signal.getsignal(number) for number in signal.valid_signals()]
    logs = structlog.is_configured(), [*logging.root.handlers, *logging.getLogger("kopf").handlers]
    return handlers, dict(os.environ), logs, gc.isenabled(), gc.get_threshold()

before, controls, profiles = state(), [Control(), Control()], driver.Profiles(None)
settings = driver.config.parse(sys.argv[1:], profiles)
flags = [f"--kubeconfig={settings.kubeconfig}", "--mode=observe", "--lease-namespace=default"]
with concurrent.futures.ThreadPoolExecutor() as threads:
    runs = [
        threads.submit(operator.run, operator.config.parse(flags), controls[0]),
        threads.submit(driver.run, settings, driver.Lifetime(settings, profiles, [], controls[1])),
    ]
    sys.stdin.read()
    runs.append(threads.submit(cli.main, ["devices", flags[0]]))
    for control in controls:
        control.stop()
assert ([run.result() for run in runs], state()) == ([0, 0, 0], before)
"""


def test_programs_work_and_stop_without_changing_the_process(short_path: Path) -> None:
    with Sandbox.start(f"threads{os.getpid()}", nodes=()) as sandbox:
        api, harness = Api(sandbox.url), DriverHarness(short_path, sandbox.kubeconfig)
        api.ok("POST", "/api/v1/nodes", {"metadata": {"name": harness.node}})
        written = "resource.k8s.io/v1/resourceslices", "coordination.k8s.io/v1/leases"
        command = [sys.executable, "-c", HOST, *harness.arguments()]
        with subprocess.Popen(command, stdin=subprocess.PIPE) as host:
            wait_for(
                "a slice and a Lease",
                lambda: all(api.ok("GET", f"/apis/{path}")["items"] for path in written),
                timeout=90.0,
            )
        assert host.returncode == 0
