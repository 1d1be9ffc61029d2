"""What the pools of a driver with health checks offer, and what its log says."""

import asyncio
import contextlib
import enum
import threading
from unittest.mock import Mock

import pytest
from structlog.testing import capture_logs

from dra_core.model.devices import DeviceId
from dra_core.model.taints import Effect
from dra_driver import api
from dra_driver.health import monitor
from dra_driver.health.faults import Faults
from dra_driver.process.metrics import Metrics
from dra_testing.programs.metric_values import values
from testcluster.polling import wait_for

POOLS = [api.Pool("node", [api.Device("gpu-0")])]
BAD = api.Health("Unhealthy", effect="NoSchedule")


def first_pool(health):
    return health.with_taints(health.pools()[0])


@contextlib.contextmanager
def running(driver, folder, report=None, metrics=None, recovery=60, **more):
    health = monitor.HealthMonitor(
        "gpu.example.com",
        driver,
        Faults(folder / "health.json", recovery),
        interval=3600,
        prepared=more.pop("prepared", list),
        pools_changed=Mock(),
        report=report or Mock(),
        metrics=metrics or Metrics(),
        **more,
    )
    thread = threading.Thread(target=health.run, daemon=True)
    thread.start()
    try:
        yield health
    finally:
        health.stop()
        thread.join()


@pytest.mark.parametrize("start", ["slow", "failing"])
def test_a_broken_device_is_not_offered_after_a_bad_start(start, tmp_path, monkeypatch):
    asked = threading.Event()
    monkeypatch.setattr(monitor, "_START", 0)
    driver = Mock(health=lambda: asked.set() or {"gpu-0": BAD})
    with running(driver, tmp_path) as health:
        if start == "failing":
            driver.pools.side_effect = OSError("no library")
            with pytest.raises(OSError, match="no library"):
                health.pools()
            assert asked.wait(30)
        else:
            assert not asked.wait(0.2), "health() waits for the first pools()"
        monkeypatch.setattr(monitor, "_START", 30)
        driver.pools = lambda: POOLS
        assert first_pool(health).devices[0].taints


@pytest.mark.parametrize(("code", "value"), [(79, "79"), (None, "")])
def test_a_fault_whose_code_is_no_text_taints_the_device(code, value, tmp_path):
    def report():
        return {"gpu-0": api.Health("Unhealthy", "hot", "NoSchedule", code)}

    with running(Mock(pools=lambda: POOLS, health=report), tmp_path) as health:
        assert [taint.value for taint in first_pool(health).devices[0].taints] == [value]


def test_a_fault_under_a_name_that_no_device_has_is_logged(tmp_path):
    driver = Mock(pools=lambda: POOLS, health=lambda: {"gpu0": BAD, ("node", "gpu-0"): BAD})
    with capture_logs() as logs, running(driver, tmp_path, report := Mock()) as health:
        health.pools()
    assert "device gpu0 is unhealthy, but no pool has that name" in str(report.call_args_list)
    assert [line["names"] for line in logs if "names" in line] == [["gpu0"]]


def test_no_taint_is_logged_or_stored_for_a_device_that_a_publisher_has(tmp_path):
    driver = Mock(pools=lambda: POOLS, health=lambda: {"gpu-0": BAD, "disk-0": BAD})
    disks = [DeviceId("gpu.example.com", "array", "disk-0")]
    with capture_logs() as logs, running(driver, tmp_path, prepared=lambda: disks) as health:
        health.pools()
    assert [line["device"] for line in logs if line["event"] == "device tainted"] == ["gpu-0"]
    assert list(Faults(tmp_path / "health.json", 60).tainted()) == [("node", "gpu-0")]
    unhealthy = [line["device"] for line in logs if line["event"] == "device unhealthy"]
    assert unhealthy == ["gpu-0", "disk-0"]


def test_with_cluster_health_only_a_wrong_name_in_the_nodes_own_pool_is_reported(tmp_path):
    answer = {"disk-0": BAD, ("array", "disk-1"): BAD, ("node", "gpu0"): BAD}
    driver = Mock(pools=lambda: POOLS, health=lambda: answer)
    with capture_logs() as logs, running(driver, tmp_path, has_cluster_health=True) as health:
        health.pools()
    assert [line["names"] for line in logs if "names" in line] == [["('node', 'gpu0')"]]


class Mute:
    def __str__(self):
        raise RuntimeError


State = enum.Enum("State", {"BAD": "Unhealthy"}, type=str)


@pytest.mark.parametrize(
    ("fields", "taint", "named"),
    [
        (("Unhealthy", "", "NoExecute", "XID 79: off"), "XID-79-off:NoExecute", "'XID 79: off'"),
        (("Unhealthy", "", "NoSchedule", "x" * 999), f"{'x' * 63}:NoSchedule", "at most 63"),
        (("Unhealthy", "", "NoSchedule", "\udcff"), "udcff:NoSchedule", "value"),
        (("Unhealthy", "", "NoSchedule", Mute()), "Mute:NoSchedule", "value"),
        (("Unhealthy", b"hot\xff\0", "NoSchedule", b"xid-79\0"), "xid-79:NoSchedule", ""),
        (("Unhealthy", Mute(), Effect.NO_EXECUTE, 79), "79:NoExecute", "taken as"),
        ((State.BAD, None, "NoExecute"), ":NoExecute", ""),
        (("Unhealthy", "", "Evict"), ":NoSchedule", "effect 'Evict'"),
        (("Unhealthy", "", ["NoExecute"]), ":NoSchedule", "effect"),
        (("UNHEALTHY", "", "noexecute"), ":NoExecute", "state 'UNHEALTHY'"),
        (("Broken", "", "NoExecute"), ":NoSchedule", "state 'Broken'"),
        ((None,), "", "taken as 'Unknown'"),
        (("Healthy", "", "Evict", "a b"), "", "effect 'Evict'"),
        (None, "", "must return Health objects"),
    ],
)
def test_a_mistake_is_reported_once_and_hides_no_fault(fields, taint, named, tmp_path):
    def answer():
        return {"gpu-0": api.Health(*fields) if fields else Mute(), "gpu-1": BAD}

    devices = [api.Device("gpu-0"), api.Device("gpu-1"), api.Device("gpu-1", taints=None)]
    driver, report = Mock(pools=lambda: [api.Pool("node", devices)], health=answer), Mock()
    with running(driver, tmp_path, report) as health:
        found = first_pool(health).devices[:2]
    taints = [" ".join(f"{t.value}:{t.effect}" for t in device.taints[:1]) for device in found]
    assert taints == [taint, ":NoSchedule"]
    notes = [call.args[1] for call in report.call_args_list if call.args[0] == "InvalidHealth"]
    assert [named in note and "node/gpu-0" in note for note in notes] == [True] * bool(named)


@pytest.mark.parametrize("error", [OSError, SystemExit])
def test_checks_go_on_after_one_has_failed(error, tmp_path, monkeypatch):
    monkeypatch.setattr(monitor, "_START", 0)
    driver = Mock(pools=lambda: POOLS, health=Mock(side_effect=error))
    with running(driver, tmp_path) as health:
        assert not first_pool(health).devices[0].taints
        wait_for("the check", lambda: driver.health.called, interval=0.01)
        driver.health = lambda: {"gpu-0": BAD}
        wait_for(
            "the taint", lambda: first_pool(health).devices[0].taints, timeout=5, interval=0.01
        )


def wait_for_metric(metrics, name, value):
    wait_for(f"{name} is {value}", lambda: values(metrics, "dra_driver_")[name] == value, 30)


def test_a_failed_check_counts_until_one_succeeds_but_not_on_a_standby(tmp_path):
    metrics = Metrics()
    driver = Mock(pools=lambda: POOLS, health=Mock(side_effect=api.InvalidValue("")))
    with running(driver, tmp_path, metrics=metrics) as health:
        health.pools()
        wait_for_metric(metrics, "last_attempt_failed/health", 1)
        metrics.is_standby = True
        wait_for_metric(metrics, "last_attempt_failed/health", 0)
        metrics.is_standby = False
        driver.health = dict
        health.refresh()
        wait_for_metric(metrics, "last_attempt_failed/health", 0)


def test_an_unplugged_device_that_no_claim_has_is_not_counted_as_unhealthy(tmp_path):
    metrics = Metrics()
    driver = Mock(pools=lambda: POOLS, health=lambda: {"gpu-0": api.Health("Unhealthy")})
    with running(driver, tmp_path, metrics=metrics) as health:
        health.pools()
        wait_for_metric(metrics, "device_health/Unhealthy", 1)
        driver.pools = list
        health.pools()
        wait_for_metric(metrics, "device_health/Unhealthy", 0)
        wait_for_metric(metrics, "device_faults_total", 1)


def test_a_fault_that_spreads_to_other_devices_counts_once(tmp_path):
    """Otherwise DevicesFaulty would mistake it for a device that keeps failing."""
    metrics = Metrics()
    pools = [api.Pool("node-1", (api.Device("gpu-0"), api.Device("gpu-1")))]
    driver = Mock(pools=lambda: pools, health=dict)
    steps = [(["gpu-0"], 1), (["gpu-0", "gpu-1"], 1), ([], 1), (["gpu-0", "gpu-1"], 2)]
    with running(driver, tmp_path, metrics=metrics) as health:
        health.pools()
        for unhealthy, faults in steps:
            driver.health = Mock(return_value=dict.fromkeys(unhealthy, api.Health("Unhealthy")))
            health.refresh()
            wait_for_metric(metrics, "device_health/Unhealthy", len(unhealthy))
            wait_for_metric(metrics, "device_faults_total", faults)


@pytest.mark.parametrize(
    ("report", "effects"),
    [
        pytest.param(api.Health("Unhealthy", "hot"), ["NoSchedule"], id="unhealthy"),
        pytest.param(api.Health("Unhealthy", "hot", effect=None), [], id="without a taint"),
        pytest.param(api.Health("Healthy"), [], id="healthy"),
        pytest.param(api.Health("Unknown"), [], id="unknown"),
        pytest.param(api.Health("fine"), [], id="an invalid state"),
    ],
)
def test_an_unhealthy_device_is_tainted_by_default(report, effects, tmp_path):
    with running(Mock(pools=lambda: POOLS, health=lambda: {"gpu-0": report}), tmp_path) as health:
        assert [taint.effect for taint in first_pool(health).devices[0].taints] == effects


@pytest.mark.parametrize(
    ("later", "stays"),
    [
        pytest.param({"return_value": {}}, False, id="omitted"),
        pytest.param({"return_value": {"gpu-0": api.Health("Unknown")}}, True, id="unknown"),
        pytest.param({"side_effect": OSError}, True, id="the check fails"),
    ],
)
def test_a_driver_can_report_only_its_broken_devices(later, stays, tmp_path):
    driver = Mock(pools=lambda: POOLS, health=lambda: {"gpu-0": api.Health("Unhealthy")})
    with running(driver, tmp_path, recovery=0) as health:
        assert first_pool(health).devices[0].taints
        driver.health = Mock(**later)

        wait_for("a check has ended", lambda: health.refresh() or driver.health.call_count > 1)

        assert bool(first_pool(health).devices[0].taints) is stays


def check_again(health, driver, answer):
    """Returns once the monitor has applied a check with this answer."""
    driver.health = Mock(return_value=answer)
    wait_for("a check has ended", lambda: health.refresh() or driver.health.call_count > 1)


@pytest.mark.parametrize(
    ("other", "stays"),
    [
        pytest.param({"gpu-1": api.Health("Healthy")}, True, id="a healthy device"),
        pytest.param({("node", "gpu-1"): api.Health("Healthy")}, True, id="one with its pool"),
        pytest.param({"gpu-9": api.Health("Healthy")}, True, id="one that is not published"),
        pytest.param({"gpu-1": api.Health("Unhealthy")}, False, id="a broken device"),
        pytest.param({"gpu-1": api.Health("Unknown")}, False, id="an unknown device"),
    ],
)
def test_a_device_that_drops_out_beside_healthy_ones_keeps_its_taint(other, stays, tmp_path):
    pools = [api.Pool("node", [api.Device("gpu-0"), api.Device("gpu-1")])]
    driver = Mock(pools=lambda: pools, health=lambda: {"gpu-0": api.Health("Unhealthy")} | other)
    with running(driver, tmp_path, recovery=0) as health:
        assert first_pool(health).devices[0].taints

        check_again(health, driver, other)

        assert bool(first_pool(health).devices[0].taints) is stays


HEALTHY, BROKEN = api.Health("Healthy"), api.Health("Unhealthy")
RESTART = None
DROPOUTS = {
    "the only card": [{"gpu-0": HEALTHY}, {"gpu-0": BROKEN}, {}],
    "all cards together": [{"gpu-0": BROKEN, "gpu-1": HEALTHY}, {}],
    "another card breaks too": [{"gpu-0": BROKEN, "gpu-1": HEALTHY}, {"gpu-1": BROKEN}],
    "a healthy card is named later": [{"gpu-0": BROKEN}, {"gpu-1": HEALTHY}, RESTART, {}],
    "a restart": [{"gpu-0": HEALTHY}, {"gpu-0": BROKEN}, RESTART, {}],
    "the fault is repeated after a restart": [
        {"gpu-0": HEALTHY},
        {"gpu-0": BROKEN},
        RESTART,
        {"gpu-0": BROKEN},
        RESTART,
        {},
    ],
    "a second card breaks after a restart": [
        {"gpu-0": HEALTHY, "gpu-1": BROKEN},
        RESTART,
        {"gpu-0": BROKEN},
        {},
    ],
}


@pytest.mark.parametrize("case", DROPOUTS)
def test_a_broken_device_that_drops_out_stays_tainted_until_it_is_healthy(
    case, tmp_path, monkeypatch
):
    monkeypatch.setattr(monitor, "_MIN_INTERVAL", 0.001)
    pools = [api.Pool("node", [api.Device("gpu-0"), api.Device("gpu-1")])]
    driver = Mock(pools=lambda: pools)
    with contextlib.ExitStack() as process:
        health = None
        for answer in DROPOUTS[case]:
            if answer is RESTART:
                process.close()
                health = None
                continue
            if health is None:
                driver.health = Mock(return_value=answer)
                health = process.enter_context(running(driver, tmp_path, recovery=0))
                health.pools()
            check_again(health, driver, answer)
        assert first_pool(health).devices[0].taints

        check_again(health, driver, {"gpu-0": HEALTHY})

        assert not first_pool(health).devices[0].taints


def harmless_taints(count):
    return [api.DeviceTaint(f"example.com/note-{number}", "None") for number in range(count)]


@pytest.mark.parametrize(
    ("of_vendor", "added"),
    [
        pytest.param([], ["NoExecute", "NoSchedule"], id="no other taint"),
        pytest.param(harmless_taints(14), ["NoExecute", "NoSchedule"], id="room for both"),
        pytest.param(harmless_taints(15), ["NoExecute"], id="room for one"),
        pytest.param(
            [api.DeviceTaint("example.com/hot", "NoExecute")],
            ["NoExecute", "NoSchedule"],
            id="a vendor's NoExecute",
        ),
        pytest.param(
            [api.DeviceTaint("gpu.example.com/unhealthy", "NoExecute")], [], id="the same key"
        ),
    ],
)
def test_a_fault_that_evicts_also_keeps_new_claims_away(of_vendor, added, tmp_path):
    pools = [api.Pool("node", [api.Device("gpu-0", taints=tuple(of_vendor))])]
    fault = api.Health("Unhealthy", "", "NoExecute", "xid-79")
    with running(Mock(pools=lambda: pools, health=lambda: {"gpu-0": fault}), tmp_path) as health:
        taints = first_pool(health).devices[0].taints
    own = [api.DeviceTaint("gpu.example.com/unhealthy", effect, "xid-79") for effect in added]
    assert list(taints) == [*of_vendor, *own]


def awaiting(*names):
    return Mock(return_value=frozenset(DeviceId("gpu.example.com", "node", name) for name in names))


def tainted_names(health, pool=POOLS[0]):
    return [device.name for device in health.with_taints(pool).devices if device.taints]


def told_to_kubelet(health):
    async def first():
        async with contextlib.aclosing(health.watch()) as reports:
            return await anext(reports)

    return {name: report.state for (_, name), report in asyncio.run(first()).items()}


def test_after_a_reboot_a_fault_counts_once_the_claim_is_prepared(tmp_path):
    pools = [api.Pool("node", [api.Device("claimed"), api.Device("free")])]
    driver = Mock(pools=lambda: pools, health=lambda: {"claimed": BAD, "free": BAD})
    devices = awaiting("claimed")
    with running(driver, tmp_path, report := Mock(), awaiting_prepare=devices) as health:
        health.pools()
        assert tainted_names(health, *pools) == ["free"]
        assert told_to_kubelet(health) == {"claimed": "Unknown", "free": "Unhealthy"}
        assert "claimed" not in str(report.call_args_list)

        devices.return_value = frozenset()

        wait_for("the taint", lambda: len(tainted_names(health, *pools)) == 2, timeout=10)


def test_a_report_from_before_the_prepare_does_not_count_after_it(tmp_path):
    devices = awaiting("gpu-0")

    def prepare_ends_during_the_check():
        state = BAD if devices.return_value else api.Health("Healthy")
        devices.return_value = frozenset()
        return {"gpu-0": state}

    driver = Mock(pools=lambda: POOLS, health=prepare_ends_during_the_check)
    with running(driver, tmp_path, report := Mock(), awaiting_prepare=devices) as health:
        health.pools()
        wait_for("the next check", lambda: told_to_kubelet(health) == {"gpu-0": "Healthy"}, 10)
        assert tainted_names(health) == []
    assert not report.called


def test_a_taint_from_before_the_reboot_stays_while_the_claim_waits(tmp_path):
    answer = {"gpu-0": api.Health("Unhealthy")}
    driver = Mock(pools=lambda: POOLS, health=lambda: answer)
    with running(driver, tmp_path) as health:
        health.pools()
    with running(driver, tmp_path, recovery=0, awaiting_prepare=awaiting("gpu-0")) as health:
        health.pools()
        check_again(health, driver, answer)
        assert tainted_names(health) == ["gpu-0"]


@pytest.mark.parametrize("name", ["gpu-0", ("node", "gpu-0")], ids=["name", "pair"])
@pytest.mark.parametrize("pools", [POOLS, []], ids=["awaits its prepare", "is in no pool"])
def test_a_request_clears_no_taint_while_the_driver_reports_a_fault(pools, name, tmp_path):
    key = "node", "gpu-0"
    Faults(tmp_path / "health.json", 60).update({key}, {key: BAD}, 0)
    request = tmp_path / "health.clear"
    request.write_text("node/gpu-0")
    driver = Mock(pools=lambda: pools, health=lambda: {name: BAD})

    with running(driver, tmp_path, awaiting_prepare=awaiting("gpu-0")) as health:
        health.pools()
        wait_for("the answer", lambda: not request.exists())

    assert key in Faults(tmp_path / "health.json", 60).tainted()


@pytest.mark.parametrize(
    ("is_shared", "tainted"),
    [
        pytest.param(None, [], id="another name of an exclusive device"),
        pytest.param(True, ["gpu-0"], id="a copy of a shared device"),
    ],
)
def test_a_claim_can_await_a_device_under_the_name_of_a_fallback(is_shared, tainted, tmp_path):
    gpu = api.Device("gpu-0", {"modes": ("a", "b")}, allow_multiple_allocations=is_shared)
    fallbacks = {"DRAListTypeAttributes": lambda _: [api.Device("other")]}
    pools = [api.Pool("node", [gpu], fallbacks=fallbacks)]
    driver = Mock(pools=lambda: pools, health=lambda: {"gpu-0": BAD})
    with running(driver, tmp_path, awaiting_prepare=awaiting("other")) as health:
        health.pools()
        assert tainted_names(health, *pools) == tainted
