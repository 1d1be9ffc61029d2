"""The controllers of an earlier release and today's take turns on one cluster in memory."""

import itertools
import os
import pickle
import subprocess
import sys
from unittest import mock

import pytest

from dra_core.model import reduced
from dra_core.wire.pods import condition_of
from dra_testing.programs.earlier_release import unpack_or_skip
from dra_testing.repair.fleet_simulation import CLIENTS, HOUR, FleetWorld

pytestmark = pytest.mark.variation

#: What belongs to one instance of the operator, and not to the cluster.
OWN = {"controller", "drainer", "store", "queue", "confirmations", "metrics", "events", "_numbers"}
RELEASED = """
import itertools, pickle, sys
from pathlib import Path
import dra_operator
from dra_testing.fleet_world import FleetWorld
sys.modules["dra_core.model.reduced"] = sys.modules["dra_core.model.usage"]  # renamed since
file = Path(sys.argv[1])
assert Path(dra_operator.__file__).is_relative_to(file.parent)
state, number = pickle.loads(file.read_bytes())
world = FleetWorld()
vars(world).update(state, _numbers=itertools.count(number))
world.restart()
exec(sys.argv[2])
file.write_bytes(pickle.dumps(({key: vars(world)[key] for key in state}, next(world._numbers))))
"""


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    return runner_of("0.2.0", tmp_path_factory.mktemp("0.2.0"))


@pytest.fixture(scope="module")
def released_030(tmp_path_factory):
    return runner_of("0.3.0", tmp_path_factory.mktemp("0.3.0"))


@pytest.fixture(scope="module")
def released_090(tmp_path_factory):
    return runner_of("0.9.0", tmp_path_factory.mktemp("0.9.0"))


def runner_of(release, root):
    """Returns a function that runs statements on a world under that commit, and then upgrades."""
    unpack_or_skip(release, root)
    folders = "cli", "core", "operator", "service", "sandbox", "tests/support", "tests/cluster"
    environment = os.environ | {"PYTHONPATH": ":".join(str(root / name) for name in folders)}
    file = root / "world.pickle"

    def run(world, statements):
        state = {key: value for key, value in vars(world).items() if key not in OWN}
        file.write_bytes(pickle.dumps((state, next(world._numbers))))
        command = [sys.executable, "-c", RELEASED, file, statements]
        subprocess.run(command, env=environment, check=True)
        with mock.patch.dict(sys.modules, {"dra_core.model.usage": reduced}):  # its former name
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


@pytest.mark.parametrize("role", ["holder", "repair", "test"])
def test_a_pod_without_the_annotation_for_karpenter_is_not_run_again(released_090, role):
    world = FleetWorld()
    world.xid(world.cards[0], 48)
    released_090(world, f"world.until(lambda: world.live({role!r}))")
    (pod,) = world.live(role)
    assert "karpenter.sh/do-not-disrupt" not in pod["metadata"]["annotations"]
    world.settle("Returned")
    assert (len(world.resets), len(world.tested), world.violations) == (1, 1, [])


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


@pytest.mark.parametrize("direction", ["upgrade", "rollback"])
def test_a_node_that_waits_for_its_reboot_gets_one_and_each_card_its_test(released_030, direction):
    world = FleetWorld(3, recipe="nvidia-alerts", maxFailed=3)
    for card in world.cards:
        world.alert(card, needs="reboot")
    wait = "world.wait(120); assert len(world.held()) == 3 and world.asking()"
    boot = "world.wait(60); world.alerts.clear(); world.boot('node'); world.wait(600)"
    if direction == "upgrade":
        released_030(world, wait)
        world.wait(60)
        finished = [condition_of(item.data, "Finished")["status"] for item in world.history()]
        assert finished == ["True"] * 3
        exec(boot)  # noqa: S102
    else:
        exec(wait)  # noqa: S102
        released_030(world, boot)
    assert world.outcomes() == ["Returned"] * 3
    assert (len(world.reboot_requests), len(world.tested), world.violations) == (1, 3, [])
