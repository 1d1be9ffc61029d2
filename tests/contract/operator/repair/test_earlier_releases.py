"""The controllers of an earlier release and today's take turns on one cluster in memory."""

import functools
import itertools
import os
import pickle
import subprocess
import sys
from pathlib import Path
from unittest import mock

import pytest

from dra_core.model import reduced
from dra_core.repair.repair_states import Phase
from dra_core.wire.pods import condition_of
from dra_testing.programs.earlier_release import PREVIOUS, since, unpack_or_skip
from dra_testing.repair import card_simulation, wait_cycles
from dra_testing.repair.fleet_simulation import CLIENTS, HOUR, FleetSimulation
from dra_testing.repair.xids import DOUBLE_BIT_ECC_ERROR, FALLEN_OFF_THE_BUS

pytestmark = pytest.mark.slow

MOMENTS = ["rules", "stopped", "resets", "tested"]
#: What belongs to one instance of the operator, and not to the cluster.
OWN = {"controller", "drainer", "store", "queue", "confirmations", "metrics", "events", "_numbers"}
FORMER_MODULES = {"dra_core.model.usage": reduced, "dra_testing.card_world": card_simulation}
#: Up to 0.10.0, the simulation had other names for modules and methods.
FORMER_SIMULATION = """
from dra_testing.fleet_world import FleetWorld as FleetSimulation
sys.modules.setdefault("dra_core.model.reduced", sys.modules.get("dra_core.model.usage"))
sys.modules["dra_testing.repair.card_simulation"] = sys.modules["dra_testing.card_world"]
FleetSimulation.tainted_devices = FleetSimulation.held
FleetSimulation.nodes_needing_reboot = lambda self: self.asking()
"""
SIMULATION = "from dra_testing.repair.fleet_simulation import FleetSimulation"
#: The last release whose repairs could wait for each other.
BEFORE_WAIT_ORDER = "0.16.0"
#: Its simulation lacks pods that hang, so it gets the modules that it lacks from this tree.
WITH_WAIT_CYCLES = f"""
import dra_testing.repair
dra_testing.repair.__path__.append({str(Path(wait_cycles.__file__).parent)!r})
from dra_testing.repair import wait_cycles
FleetSimulation = wait_cycles.fleet
"""
#: Runs with the code of the release.
RELEASED = """
import itertools, pickle, sys
from pathlib import Path
import dra_operator
exec(sys.argv[3])
file = Path(sys.argv[1])
assert Path(dra_operator.__file__).is_relative_to(file.parent)
state, number = pickle.loads(file.read_bytes())
cluster = FleetSimulation()
vars(cluster).update(state, _numbers=itertools.count(number))
cluster.restart()
exec(sys.argv[2])
state = {key: vars(cluster)[key] for key in state}
file.write_bytes(pickle.dumps((state, next(cluster._numbers))))
"""


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    """Returns the :func:`runner_of` a release."""
    return functools.cache(lambda release: runner_of(release, tmp_path_factory.mktemp(release)))


def runner_of(release, root):
    """Returns a function that runs statements on a cluster under that commit, and upgrades."""
    unpack_or_skip(release, root)
    folders = "cli", "core", "operator", "service", "sandbox", "tests/support", "tests/cluster"
    environment = os.environ | {"PYTHONPATH": ":".join(str(root / name) for name in folders)}
    file = root / "cluster.pickle"
    has_former_names = (root / "tests/support/dra_testing/fleet_world.py").exists()
    own_simulation = FORMER_SIMULATION if has_former_names else SIMULATION

    def run(cluster, statements, simulation=own_simulation):
        state = {key: value for key, value in vars(cluster).items() if key not in OWN}
        file.write_bytes(pickle.dumps((state, next(cluster._numbers))))
        command = [sys.executable, "-c", RELEASED, file, statements, simulation]
        subprocess.run(command, env=environment, check=True)
        with mock.patch.dict(sys.modules, FORMER_MODULES):
            state, number = pickle.loads(file.read_bytes())  # noqa: S301 - our own file
        vars(cluster).update(state, _numbers=itertools.count(number))
        cluster.restart()

    return run


def check_repaired_once(cluster):
    cluster.run_until_outcomes("Returned")
    assert (len(cluster.resets), len(cluster.tested), cluster.drains) == (1, 1, {})
    assert [name for name, _ in cluster.stopped] == list(CLIENTS)


@pytest.mark.parametrize(
    ("release", "moment"),
    [
        *itertools.product(["0.2.0", PREVIOUS], MOMENTS),
        *itertools.product(since("0.3.0")[:-1], ["resets"]),
    ],
)
def test_a_repair_goes_on_after_an_upgrade_with_nothing_done_twice(released, release, moment):
    cluster = FleetSimulation()
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    released(release)(cluster, f"cluster.until(lambda: cluster.{moment})")
    check_repaired_once(cluster)


@pytest.mark.parametrize("moment", MOMENTS)
def test_a_repair_goes_on_after_a_rollback_with_nothing_done_twice(released, moment):
    cluster = FleetSimulation()
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.until(lambda: getattr(cluster, moment))
    released(PREVIOUS)(cluster, "cluster.run_until_outcomes('Returned')")
    check_repaired_once(cluster)


@pytest.mark.parametrize("role", ["holder", "repair", "test"])
def test_a_pod_without_the_annotation_for_karpenter_is_not_run_again(released, role):
    cluster = FleetSimulation()
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    released("0.9.0")(cluster, f"cluster.until(lambda: cluster.live({role!r}))")
    (pod,) = cluster.live(role)
    assert "karpenter.sh/do-not-disrupt" not in pod["metadata"]["annotations"]
    cluster.run_until_outcomes("Returned")
    assert (len(cluster.resets), len(cluster.tested), cluster.violations) == (1, 1, [])


def test_a_rollback_in_mid_backoff_returns_the_card_only_after_its_test(released):
    cluster = FleetSimulation()
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.until(lambda: cluster.live("test"))
    cluster.delete_pods_on("node")
    cluster.run_until_outcomes("Failed TestFailed")
    released(PREVIOUS)(cluster, "cluster.run(10)")
    assert (cluster.outcomes(), cluster.tainted_devices()) == (["Failed TestFailed"], {"gpu-0"})
    released(PREVIOUS)(cluster, "cluster.skip(3600)")
    assert (cluster.outcomes(), cluster.violations) == (["Returned"], [])
    assert (len(cluster.resets), len(cluster.tested)) == (1, 1)


def test_a_rollback_after_a_request_gave_way_repeats_no_reboot(released):
    cluster = FleetSimulation(1, nodes=("a", "b"))
    for card in cluster.cards:
        cluster.report_xid(card, FALLEN_OFF_THE_BUS)
    cluster.wait(1900)
    assert cluster.nodes_needing_reboot() == ["b"]
    cluster.reboot("a")  # the late answer
    cluster.broken.add(cluster.cards[0])
    released(PREVIOUS)(cluster, "cluster.run(30); cluster.reboot('b'); cluster.skip(1200)")
    assert cluster.outcomes() == ["Failed TestFailed", "Returned"]
    assert (len(cluster.reboot_requests), cluster.nodes_needing_reboot(), cluster.violations) == (
        2,
        [],
        [],
    )


@pytest.mark.parametrize("direction", ["upgrade", "rollback"])
def test_a_node_that_waits_for_its_reboot_gets_one_and_each_card_its_test(released, direction):
    cluster = FleetSimulation(3, recipe="nvidia-alerts", maxFailed=3)
    for card in cluster.cards:
        cluster.alert(card, needs="reboot")
    wait = (
        "cluster.wait(120); assert len(cluster.tainted_devices()) == 3; "
        "assert cluster.nodes_needing_reboot()"
    )
    boot = "cluster.wait(60); cluster.alerts.clear(); cluster.boot('node'); cluster.wait(600)"
    if direction == "upgrade":
        released("0.3.0")(cluster, wait)
        cluster.wait(60)
        finished = [condition_of(item.data, "Finished")["status"] for item in cluster.history()]
        assert finished == ["True"] * 3
        exec(boot)  # noqa: S102
    else:
        exec(wait)  # noqa: S102
        released(PREVIOUS)(cluster, boot)
    assert cluster.outcomes() == ["Returned"] * 3
    assert (len(cluster.reboot_requests), len(cluster.tested), cluster.violations) == (1, 3, [])


@pytest.mark.parametrize("name", wait_cycles.CYCLES)
def test_a_repair_that_is_stuck_goes_on_after_an_upgrade(released, name):
    cycle = wait_cycles.CYCLES[name]
    cluster = wait_cycles.fleet(**cycle.options)
    statements = f"wait_cycles.CYCLES[{name!r}].history(cluster); wait_cycles.run_fairly(cluster)"
    released(BEFORE_WAIT_ORDER)(cluster, statements, WITH_WAIT_CYCLES)
    assert cluster.seconds > 3 * HOUR
    assert wait_cycles.running_or_failed(cluster)
    wait_cycles.run_fairly(cluster)
    wait_cycles.check_ended(cluster, cycle)


@pytest.mark.parametrize(
    "name", ["the older repair needs a reboot", "the older repair needs the place"]
)
def test_a_repair_that_has_stopped_behind_a_failed_one_goes_on_after_a_rollback(released, name):
    cycle = wait_cycles.CYCLES[name]
    cluster = wait_cycles.fleet(**cycle.options)
    cycle.history(cluster)
    cluster.until(lambda: wait_cycles.repair_of(cluster, "gpu-1").phase is Phase.FAILED)
    released(BEFORE_WAIT_ORDER)(cluster, "wait_cycles.run_fairly(cluster)", WITH_WAIT_CYCLES)
    wait_cycles.check_ended(cluster, cycle)
    assert cluster.violations == []


def test_a_restart_that_has_ended_in_a_dry_run_is_not_repeated_after_a_rollback(released):
    cluster = wait_cycles.fleet()
    wait_cycles.begin_restart(cluster)
    cluster.edit("p", dryRun=True)
    cluster.until(lambda: cluster.outcomes() == ["Testing"])
    statements = "cluster.edit('p', dryRun=False); cluster.run_until_outcomes('Returned')"
    released(BEFORE_WAIT_ORDER)(cluster, statements, WITH_WAIT_CYCLES)
    assert (len(cluster.stopped), len(cluster.tested)) == (1, 1)
