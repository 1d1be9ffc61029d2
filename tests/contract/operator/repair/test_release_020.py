"""The controllers of 0.2.0 and today's take turns on one cluster in memory."""

import itertools
import os
import pickle
import subprocess
import sys

import pytest

from dra_testing.earlier_release import unpack_or_skip
from dra_testing.fleet_world import CLIENTS, HOUR, FleetWorld

pytestmark = pytest.mark.variation

#: What belongs to one instance of the operator, and not to the cluster.
OWN = {"controller", "drainer", "store", "queue", "confirmations", "metrics", "events", "_numbers"}
RELEASED = """
import itertools, pickle, sys
from pathlib import Path
from dra_operator.repair import whereabouts  # only that release has it
from dra_testing.fleet_world import FleetWorld
file = Path(sys.argv[1])
state, number = pickle.loads(file.read_bytes())
world = FleetWorld()
vars(world).update(state, _numbers=itertools.count(number))
world.restart()
exec(sys.argv[2])
file.write_bytes(pickle.dumps(({key: vars(world)[key] for key in state}, next(world._numbers))))
"""


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    """Runs statements on a world under 0.2.0, and then upgrades it."""
    root = tmp_path_factory.mktemp("released")
    unpack_or_skip("9d686d99", root)
    folders = "cli", "core", "operator", "service", "sandbox", "tests/support", "tests/cluster"
    environment = os.environ | {"PYTHONPATH": ":".join(str(root / name) for name in folders)}
    file = root / "world.pickle"

    def run(world, statements):
        state = {key: value for key, value in vars(world).items() if key not in OWN}
        file.write_bytes(pickle.dumps((state, next(world._numbers))))
        command = [sys.executable, "-c", RELEASED, file, statements]
        subprocess.run(command, env=environment, check=True)
        state, number = pickle.loads(file.read_bytes())  # noqa: S301 - our own file
        vars(world).update(state, _numbers=itertools.count(number))
        world.restart()

    return run


@pytest.mark.parametrize("moment", ["rules", "stopped", "resets", "tested"])
@pytest.mark.parametrize("direction", ["upgrade", "rollback"])
def test_a_repair_goes_on_with_nothing_done_twice(released, direction, moment):
    world = FleetWorld()
    world.xid(world.cards[0], 48)
    if direction == "upgrade":
        released(world, f"world.until(lambda: world.{moment})")
    else:
        world.until(lambda: getattr(world, moment))
        released(world, "world.settle('Returned')")
    world.settle("Returned")
    assert (len(world.resets), len(world.tested), world.drains) == (1, 1, {})
    assert [name for name, _ in world.stopped] == list(CLIENTS)


def test_a_rollback_in_mid_backoff_returns_no_card_and_it_stays_failed(released):
    world = FleetWorld()
    world.xid(world.cards[0], 48)
    world.until(lambda: world.live("test"))
    world.delete_pods_on("node")
    world.settle("Failed TestFailed")
    released(world, "world.skip(3600)")
    world.wait(HOUR)
    assert (world.outcomes(), world.held()) == (["Failed TestFailed"], {"gpu-0"})
    assert world.metric("repairs_failed", waits_for="person") == 1


def test_a_rollback_after_a_request_gave_way_repeats_no_reboot(released):
    world = FleetWorld(1, nodes=("a", "b"))
    for card in world.cards:
        world.xid(card, 79)
    world.wait(1900)
    assert world.asking() == ["b"]
    world.reboot("a")  # the late answer
    world.broken.add(world.cards[0])
    released(world, "world.run(30); world.reboot('b'); world.skip(1200)")
    assert world.outcomes() == ["Failed TestFailed", "Returned"]
    assert (len(world.reboot_requests), world.asking(), world.violations) == (2, [], [])
