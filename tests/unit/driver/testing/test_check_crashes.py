"""check_crashes finds what an error, a kill or a reboot would leave, and passes a sound driver."""

import contextlib
import os
from pathlib import Path

import pytest

from dra_driver import api, testing
from dra_driver.testing.saved_files import SavedFiles
from dra_testing.sample_drivers import acme
from dra_testing.sample_drivers import partition_drivers as drivers

HALF, OTHER_HALF = "card-0-half-0", "card-0-half-1"
LEAK = "the hardware has not returned to its first state"


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.setattr(acme, "folder", tmp_path / "hardware")
    acme.folder.mkdir()
    return acme.folder


@pytest.fixture
def new_node(folder):
    return lambda driver: testing.Node(driver, folder.parent, {"folder": str(folder)})


@pytest.fixture
def check(new_node):
    def run(driver, *devices, **arguments):
        usual = {"changes": drivers.CHANGES, "hardware": acme.state, "reset_hardware": acme.reset}
        return testing.check_crashes(new_node(driver), *(devices or [HALF]), **usual | arguments)

    return run


@pytest.mark.slow
def test_the_manuals_driver_passes_the_manuals_test(folder):
    driver = drivers.from_manual("PartitionDriver")
    name = "test_no_crash_leaves_a_partition"
    drivers.from_manual(name, Path=Path, testing=testing, PartitionDriver=driver)(folder.parent)
    assert acme.partitions() == []


@pytest.mark.slow
def test_each_event_is_tried_at_each_moment(check):
    histories = check(drivers.Sound, HALF, "card-1-half-0", beside=[OTHER_HALF])
    for event in ("an error", "a kill", "a reboot"):
        assert f"{event} in prepare, before create_partition" in histories
        assert f"{event} in prepare, after call 2 of start_engine" in histories
        assert f"{event} in unprepare, after call 2 of destroy_partition" in histories
        assert f"{event} in prepare after a reboot, after start_engine" in histories
    assert f"a kill in unprepare, at its end (beside a claim for {OTHER_HALF})" in histories
    assert len(set(histories)) == len(histories)


class ReleasesOnlyOnce(drivers.Sound):
    def unprepare(self, claim, results=()):
        record = self.context.plugin_dir / claim.uid
        super().unprepare(claim, results)
        record.unlink()

    def prepare(self, claim, results):
        (self.context.plugin_dir / claim.uid).touch()
        return super().prepare(claim, results)


class SurvivesItsKill(drivers.LateRecord):
    def prepare(self, claim, results):
        try:
            return super().prepare(claim, results)
        except BaseException as error:
            (self.context.plugin_dir / claim.uid).touch()
            raise api.PreparationFailed("failed") from error


class RestartsItsNeighbour(drivers.Sound):
    def unprepare(self, claim, results=()):
        super().unprepare(claim, results)
        for name in acme.partitions():
            with contextlib.suppress(BaseException):
                acme.destroy_partition(name)
            acme.create_partition(name)
            acme.start_engine(name)


KILL_LEAKS = f"a kill in prepare, after create_partition: {LEAK}"
SLIPS = {
    "typo": (drivers.Typo, "prepare: it fails with AttributeError"),
    "no release": (drivers.NeverDestroys, f"prepare; then unprepare: {LEAK}"),
    "leak after an error": (
        drivers.LateRecord,
        f"an error in prepare, after create_partition: {LEAK}",
    ),
    "cleanup in finally": (drivers.CleansUpInFinally, KILL_LEAKS),
    "record in finally": (drivers.RecordsInFinally, KILL_LEAKS),
    "the kill is caught": (SurvivesItsKill, KILL_LEAKS),
    "made anew": (
        drivers.MakesAnew,
        "a repeated prepare: destroy_partition has disturbed a device in use",
    ),
    "sweep at startup": (
        drivers.SweepsAtStart,
        "a restart: destroy_partition has disturbed a device in use",
    ),
    "state in memory": (drivers.RemembersInMemory, KILL_LEAKS),
    "unprepare is not idempotent": (
        ReleasesOnlyOnce,
        "a kill in unprepare, at its end: it fails with FileNotFoundError",
    ),
    "half a partition is trusted": (
        drivers.TrustsALeftover,
        "an error in prepare after a reboot, after create_partition; then prepare: prepare has",
    ),
}


@pytest.mark.parametrize(("driver", "message"), SLIPS.values(), ids=SLIPS)
@pytest.mark.slow(keep=4)
def test_a_slip_fails_with_its_shortest_history(check, driver, message):
    with pytest.raises(AssertionError) as raised:
        check(driver)
    assert str(raised.value).startswith(message)


@pytest.mark.parametrize("driver", [drivers.DestroysAll, RestartsItsNeighbour])
@pytest.mark.slow
def test_a_change_of_another_claims_device_fails(check, driver):
    with pytest.raises(
        AssertionError, match="destroy_partition has changed another claim's device"
    ):
        check(driver, beside=[OTHER_HALF])


class Wipes(drivers.Sound):
    def prepare(self, claim, results):
        prepared = super().prepare(claim, results)
        (acme.folder / HALF).write_text("engine\n")
        return prepared


@pytest.mark.slow
def test_a_wipe_under_a_container_fails(check):
    with pytest.raises(AssertionError, match=r"(?s)disturbed a device in use.*half-0: secret"):
        check(Wipes, use=lambda _: acme.append(HALF, "secret"))


class UndoesARepeatedPrepare(drivers.Sound):
    def prepare(self, claim, results):
        try:
            Card.set_mode()
        except TimeoutError:
            drivers.destroy(drivers.halves(results))
            raise
        return super().prepare(claim, results)


class Card:
    @staticmethod
    def set_mode():
        pass


@pytest.mark.slow
def test_an_error_of_the_vendors_type_must_not_undo_a_repeated_prepare(check):
    changes = [*drivers.CHANGES, f"{__name__}.Card.set_mode"]
    with pytest.raises(AssertionError, match="an error in a repeated prepare, before set_mode"):
        check(UndoesARepeatedPrepare, changes=changes, error=TimeoutError())


@pytest.mark.slow
def test_new_ids_and_a_state_that_is_changed_in_place_are_no_fault(check):
    shown = {}

    def hardware():
        shown.clear()
        for name, facts in acme.state().items():
            shown[name] = {"id": (acme.folder / name).stat().st_ctime_ns, "facts": facts}
        return shown

    assert check(drivers.Sound, hardware=hardware, beside=[OTHER_HALF])


def test_a_sound_driver_passes_though_the_hooks_use_the_named_functions(check):
    assert check(drivers.Sound, reset_hardware=lambda: drivers.destroy(acme.partitions()))


BLIND_CHECKS = {
    "no call": ({"changes": [f"{__name__}.Card.set_mode"]}, "prepare: the driver has called none"),
    "none in unprepare": (
        {"changes": drivers.CHANGES[:2]},
        "unprepare: the driver has called none",
    ),
    "no state": ({"hardware": dict}, r"hardware\(\) shows no change"),
}


@pytest.mark.parametrize(("arguments", "message"), BLIND_CHECKS.values(), ids=BLIND_CHECKS)
def test_a_check_that_sees_nothing_fails(check, arguments, message):
    with pytest.raises(AssertionError, match=message):
        check(drivers.Sound, **arguments)


class CleansUpUnseen(drivers.Sound):
    def prepare(self, claim, results):
        with contextlib.ExitStack() as undo:
            undo.callback(acme.reset)
            prepared = super().prepare(claim, results)
            undo.pop_all()
        return prepared


@pytest.mark.slow
def test_a_cleanup_through_an_unnamed_function_fails(check):
    with pytest.raises(AssertionError, match="through another function; add that to changes"):
        check(CleansUpUnseen)


@pytest.mark.parametrize(
    "changes", [[], "os.getpid", ["os.gtepid"], ["os"], ["os.sep"], ["ast.walk"]]
)
def test_changes_must_name_plain_functions(check, changes):
    with pytest.raises(api.InvalidValue, match=r"^changes "):
        check(drivers.Sound, changes=changes)


def test_the_functions_are_restored_after_a_failure(check):
    original = acme.create_partition
    with pytest.raises(AssertionError):
        check(drivers.Typo)
    assert acme.create_partition is original


def test_a_node_with_claims_is_refused(new_node):
    node = new_node(drivers.Sound)
    node.prepare(node.claim(OTHER_HALF))
    with pytest.raises(api.InvalidValue, match="pass their devices as beside"):
        testing.check_crashes(node, HALF, changes=[], hardware=dict, reset_hardware=dict)


def test_what_a_killed_driver_writes_is_undone(tmp_path):
    (tmp_path / "records").mkdir()
    (tmp_path / "records/deleted").write_text("old")
    (tmp_path / "changed").write_text("old")
    (tmp_path / "link").symlink_to("changed")
    os.mkfifo(tmp_path / "pipe")
    saved = SavedFiles([tmp_path])
    (tmp_path / "records/deleted").unlink()
    (tmp_path / "records").rmdir()
    (tmp_path / "changed").write_text("new")
    (tmp_path / "link").unlink()
    (tmp_path / "link/new").mkdir(parents=True)

    saved.restore()

    assert sorted(path.name for path in tmp_path.iterdir()) == [
        "changed",
        "link",
        "pipe",
        "records",
    ]
    assert (tmp_path / "records/deleted").read_text() == "old"
    assert (tmp_path / "link").read_text() == "old"


def test_a_misspelt_effect_fails_on_the_node(new_node):
    with pytest.raises(api.InvalidValue, match="NoSchedul"):
        new_node(drivers.MisspeltEffect).health()


def test_the_manuals_driver_makes_a_leftover_anew(new_node):
    node = new_node(drivers.Sound)
    acme.create_partition(HALF)
    acme.append(HALF, "secret")
    node.prepare(node.claim(HALF))
    assert acme.state() == {HALF: ["engine"]}


def test_the_manuals_driver_spares_what_an_unknown_claim_may_have(folder):
    states = {"lost": api.ClaimState(None, is_in_use=True)}
    options = {"folder": str(folder)}.copy
    driver = drivers.Sound(api.Context("a.b", "n", folder.parent, options, claims=lambda: states))
    acme.create_partition(HALF)
    acme.create_partition(OTHER_HALF)
    results = [api.AllocationResult("r", "a.b", "n", HALF)]
    driver.unprepare(api.ClaimReference("default", "ended", "ended"), results)
    assert acme.partitions() == [OTHER_HALF]
