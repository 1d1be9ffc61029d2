"""A driver whose devices keep state keeps its promises in random sequences of pods and faults.

* No claim gets the data of another.
* No device is changed under a running pod, unless a pod of its claim was deleted by force on a
  kubelet up to 1.36.
* Every device returns once the faults have ended and the runbook is followed.

``DRAGOMAN_SEED`` repeats the events of a run, but not their timing. A failure shows the history.
"""

import os
import random
import tempfile
import time

import pytest

from dra_sandbox.sandbox import Sandbox
from dra_testing.driver.stateful_node import NODE, StatefulNode
from dra_testing.plugins import soak
from dra_testing.sample_drivers.stateful_driver import BOARDS
from testcluster.polling import slowdown, wait_for

pytestmark = [pytest.mark.soak, pytest.mark.slow]

STEPS = 60
#: Methods of the node, and faults that begin; each with its weight.
EVENTS = {
    "pod_comes": 10,
    "pod_ends": 8,
    "pod_joins": 3,
    "pod_joins_and_never_starts": 5,
    "pod_is_replaced": 3,
    "pod_is_deleted_by_force": 2,
    "monitor_comes": 1,
    "driver_is_killed": 1,
    "node_reboots": 1,
}
FAULTS = {"hangs-{board}": 4, "refuses-{board}": 3, "slow": 1}
WEIGHTS = EVENTS | FAULTS


@pytest.mark.parametrize("version", ["1.36", "1.37"])
@pytest.mark.parametrize("number", range(soak.cases(1, 2)))
def test_devices_with_state_keep_their_promises(short_path, monkeypatch, version, number):
    seed = os.environ["DRAGOMAN_SEED"]
    monkeypatch.setattr(tempfile, "tempdir", str(short_path))
    # Only a runtime that checks paths refuses a pod that joins a claim during its unprepare.
    with Sandbox.start("state", nodes=(NODE,), version=version, check_paths=True) as sandbox:
        node = StatefulNode(sandbox, short_path, random.Random(f"{seed} {version} {number}"))
        try:
            run(node, random.Random(f"events {seed} {version} {number}"))
        except Exception as error:
            error.add_note("\n".join([f"DRAGOMAN_SEED={seed}", node.history()]))
            error.add_note("\n".join(sandbox.events(NODE)))
            sandbox.stop_driver(NODE, kill=True)
            raise


def run(node, rng):
    faults = set()
    for _ in range(STEPS):
        draw_event(node, faults, rng)
        time.sleep(rng.choice([0, 0.1, 0.4]) * slowdown())  # events meet calls at any stage
        node.check()
        if node.call_hangs() and rng.random() < 0.5:
            restart_hung_driver(node)
    for fault in sorted(faults):
        mend(node, faults, fault)
    check_every_board_returns(node)


def draw_event(node, faults, rng):
    for fault in sorted(faults):
        if rng.random() < 0.06:
            mend(node, faults, fault)
    (event,) = rng.choices([*WEIGHTS], [*WEIGHTS.values()])
    if event in EVENTS:
        node.note("event", event)
        getattr(node, event)()
        return
    fault = event.format(board=rng.choice(BOARDS))
    node.note("fault", fault)
    faults.add(fault)
    (node.folder / fault).touch()


def mend(node, faults, fault):
    node.note("mended", fault)
    faults.remove(fault)
    (node.folder / fault).unlink()


def restart_hung_driver(node):
    time.sleep(0.7 * slowdown())  # the runbook begins with a call that has outlasted its timeout
    node.note("runbook", "restart")
    node.driver_is_killed()


def check_every_board_returns(node):
    def is_clean():
        if node.call_hangs():
            restart_hung_driver(node)
        node.run_commands_of_events()
        assert [pod["metadata"]["name"] for pod in node.sandbox.objects("Pod")] == []
        assert [*node.folder.glob("board-*/*"), *node.folder.glob("*.switched")] == []
        assert node.taints() == {board: [] for board in BOARDS}
        return True

    def all_run():
        node.check()
        return {tenant.board for tenant in node.tenants} == set(BOARDS)

    for tenant in list(node.tenants):
        node.check()
        node.end(tenant)
    wait_for("every board is wiped and offered", is_clean, 60.0)
    for _ in BOARDS:
        node.pod_comes()
    wait_for("a new pod runs on every board", all_run, 60.0)
