"""External programs that a driver runs."""

from __future__ import annotations

import ast
import concurrent.futures
import contextlib
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from dra_driver import api
from dra_testing.driver.kubelet import Claim
from dra_testing.driver.node_folders import (
    VENDOR,
    VENDOR_PROGRAM,
    AllocatedDevice,
    Claims,
    DriverHarness,
)
from dra_testing.programs.program import Program
from dra_testing.sample_drivers.vendor_driver import SECRET
from testcluster.polling import slowdown, wait_for
from testcluster.repository import REPOSITORY

if TYPE_CHECKING:
    from testcluster.cluster import Cluster


AT_A_TIME = 16
CALLS = 2_000
#: Calls for each claim before the resources are counted.
WARM = 5


@pytest.fixture(scope="module")
def harness(control_plane: Cluster) -> Iterator[DriverHarness]:
    with tempfile.TemporaryDirectory(prefix="drv") as folder:
        yield DriverHarness(Path(folder), control_plane.kubeconfig, VENDOR)


@pytest.fixture(scope="module")
def claims(harness: DriverHarness, control_plane: Cluster) -> Iterator[Claims]:
    made = Claims(control_plane, harness.node)
    yield made
    made.delete_all()


@pytest.fixture(scope="module")
def driver(harness: DriverHarness) -> Iterator[Program]:
    arguments = harness.vendor_arguments("--log-level=warning")
    with Program(arguments, harness.folder / "log", **VENDOR_PROGRAM) as process:
        wait_for("the driver serves", harness.registration().exists)
        yield process


def test_many_parallel_commands_leave_no_resources_behind(
    harness: DriverHarness, claims: Claims, driver: Program
) -> None:
    ours = [claims.make([AllocatedDevice(f"cat-{n}", VENDOR)]) for n in range(AT_A_TIME)]

    def prepare_often(claim: Claim, times: int) -> list[tuple[str, int]]:
        answers = []
        for _ in range(times):
            answers.append(harness.kubelet().prepare(claim)[claim.uid])
            harness.kubelet().unprepare(claim)
        return [(answer.error, len(answer.devices)) for answer in answers]

    def all_at_a_time(times: int) -> list[tuple[str, int]]:
        with concurrent.futures.ThreadPoolExecutor(AT_A_TIME) as pool:
            calls = [pool.submit(prepare_often, claim, times) for claim in ours]
            return [answer for call in calls for answer in call.result(120)]

    answers = all_at_a_time(WARM)
    before = resources(driver.pid)
    answers += all_at_a_time(CALLS // AT_A_TIME - WARM)

    assert answers == [("", 1)] * CALLS
    assert len([call for call in harness.calls() if call.startswith("prepare")]) == CALLS
    assert children(driver.pid) == []

    def settled() -> bool:
        after = resources(driver.pid)
        # Thread pools and connection pools may still grow.
        allowed = {"files": 0, "sockets": AT_A_TIME, "threads": AT_A_TIME}
        for kind, more in allowed.items():
            assert after[kind] <= before[kind] + more, f"{kind}: {before} became {after}"
        return True

    wait_for("files and threads are as before", settled)


def test_a_command_that_does_not_end_is_killed_with_its_child(
    harness: DriverHarness, claims: Claims, driver: Program
) -> None:
    claim = claims.make([AllocatedDevice("endless-0", VENDOR)])
    started = time.monotonic()

    answer = harness.kubelet().prepare(claim)[claim.uid]

    assert 1.0 <= time.monotonic() - started < 10.0 * slowdown()
    assert answer.error.endswith(": 'sh' did not end within 1 s and was killed")
    assert list(answer.devices) == []
    assert not harness.cdi_file(claim.uid).exists()
    pids = (harness.folder / "pids").read_text().split()
    assert len(pids) == 2
    wait_for("both are gone", lambda: not any(alive(int(pid)) for pid in pids))
    assert children(driver.pid) == []
    fine = claims.make([AllocatedDevice("cat-0", VENDOR)])
    assert harness.kubelet().prepare(fine)[fine.uid].error == ""


def test_a_program_that_does_not_exist_is_named(
    harness: DriverHarness, claims: Claims, driver: Program
) -> None:
    claim = claims.make([AllocatedDevice("absent-0", VENDOR)])
    error = harness.kubelet().prepare(claim)[claim.uid].error
    assert error.endswith(": cannot run 'no-such-program': No such file or directory")
    assert_untold(driver, error)


def test_a_failed_command_is_named_with_its_error(
    harness: DriverHarness, claims: Claims, driver: Program
) -> None:
    claim = claims.make([AllocatedDevice("failing-0", VENDOR)])
    error = harness.kubelet().prepare(claim)[claim.uid].error
    assert error.endswith(": 'sh' failed with status 3: the disk is full")
    assert_untold(driver, error)


@pytest.mark.slow
def test_a_daemon_needs_its_own_output():
    with pytest.raises(api.PreparationFailed, match=r"has ended with status 0.*>/dev/null 2>&1"):
        api.run_command(["sh", "-c", "sleep 60 & echo started"], timeout=2)
    script = "sleep 60 >/dev/null 2>&1 & echo $!"
    os.kill(int(api.run_command(["sh", "-c", script], timeout=30)), signal.SIGKILL)


def test_a_long_error_keeps_both_ends_and_shows_the_cut() -> None:
    script = "printf 'cannot open %0300d: the disk is full' 0 >&2; exit 1"
    with pytest.raises(api.PreparationFailed, match=r"open 0+ \[\.\.\.\] 0+: the disk is full$"):
        api.run_command(["sh", "-c", script], timeout=30)


def test_a_command_can_write_more_than_a_pipe_holds(
    harness: DriverHarness, claims: Claims, driver: Program
) -> None:
    claim = claims.make([AllocatedDevice("noisy-0", VENDOR)])
    assert harness.kubelet().prepare(claim, timeout=20)[claim.uid].error == ""


def test_a_command_that_writes_without_end_is_killed(
    harness: DriverHarness, claims: Claims, driver: Program
) -> None:
    claim = claims.make([AllocatedDevice("flood-0", VENDOR)])
    error = harness.kubelet().prepare(claim, timeout=20)[claim.uid].error
    assert "'yes' wrote more than 16 MiB" in error


def test_fork_handlers_of_grpc_are_off() -> None:
    """They are switched off before gRPC is imported."""
    program = (
        "import sys, dra_driver.linux.commands, os\n"
        "assert 'grpc' not in sys.modules\n"
        "print(os.environ['GRPC_ENABLE_FORK_SUPPORT'])"
    )
    environment = {k: v for k, v in os.environ.items() if not k.startswith("GRPC_")}
    command = [sys.executable, "-c", program]
    assert subprocess.check_output(command, env=environment, text=True) == "0\n"


@pytest.mark.slow
def test_the_code_forks_only_with_subprocess() -> None:
    sources = [p for part in ("core", "driver") for p in (REPOSITORY / part).rglob("*.py")]
    assert len(sources) > 10
    assert [f for path in sources for f in forks(ast.parse(path.read_text()), path)] == []


@pytest.mark.parametrize(
    "code",
    [
        "import os\nos.fork()",
        "from os import forkpty as f",
        "import multiprocessing.pool",
        "from multiprocessing import Process",
        "from concurrent.futures import ProcessPoolExecutor",
        "import concurrent.futures as c\nc.ProcessPoolExecutor()",
        "import subprocess\nsubprocess.run('ls', shell=True)",
        "import subprocess\nsubprocess.Popen(['ls'], preexec_fn=print)",
        "import subprocess\nsubprocess.Popen(['ls'], close_fds=False)",
        "import os\nos.system('ls')",
    ],
)
def test_other_ways_to_fork_are_found(code: str) -> None:
    assert forks(ast.parse(code), Path("some.py"))


_NAMES = {"fork", "forkpty", "system", "popen", "ProcessPoolExecutor"}
_MODULES = {"multiprocessing", "pty"}
_KEYWORDS = {"preexec_fn", "shell", "close_fds", "pass_fds"}


def forks(tree: ast.AST, path: Path) -> list[str]:
    """Places that start processes in other ways than with the safe settings of subprocess."""
    found = []
    for node in ast.walk(tree):
        names: set[str] = set()
        if isinstance(node, ast.Import):
            names = {alias.name.partition(".")[0] for alias in node.names} & _MODULES
        elif isinstance(node, ast.ImportFrom):
            names = {alias.name for alias in node.names} & _NAMES
            names |= {(node.module or "").partition(".")[0]} & _MODULES
        elif isinstance(node, ast.Attribute):
            names = {node.attr} & _NAMES
        elif isinstance(node, ast.keyword):
            names = {node.arg or ""} & _KEYWORDS
        if names:
            found.append(f"{path}:{getattr(node, 'lineno', 0)}: {', '.join(sorted(names))}")
    return found


def resources(pid: int) -> dict[str, int]:
    """The number of open files (including pipes), sockets and threads."""
    process = Path(f"/proc/{pid}")
    targets = []
    for entry in (process / "fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            targets.append(str(entry.readlink()))
    sockets = sum(target.startswith("socket:") for target in targets)
    threads = len([*(process / "task").iterdir()])
    return {"files": len(targets) - sockets, "sockets": sockets, "threads": threads}


def children(pid: int) -> list[str]:
    """The PIDs of its child processes, including zombies."""
    found: list[str] = []
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # a thread that has ended
            found += (task / "children").read_text().split()
    return found


def alive(pid: int) -> bool:
    """Whether the process runs; a zombie does not."""
    try:
        state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except (FileNotFoundError, ProcessLookupError):
        return False
    return state not in "ZX"


def assert_untold(driver: Program, error: str) -> None:
    """Neither the answer nor the log contain the arguments of the command."""
    wait_for("it is logged", lambda: error.rpartition(": ")[2] in str(driver.records()))
    assert SECRET not in error
    assert SECRET not in str(driver.records())
