"""The alerts of drivers and drains with their shipped waits, on histories of 80 minutes."""

import json
import subprocess

import pytest

from dra_testing.prometheus import shipped_rules
from dra_testing.promtool import find_promtool

pytestmark = pytest.mark.variation

#: Seconds of the samples.
TIMES = range(0, 80 * 60, 30)
POD = 'job="d",instance="10.0.0.1:8080",namespace="system",pod="old"'
NEXT_POD = POD.replace("old", "new")
NAMES = 'driver="gpu",node="n1"'


def during(first, last):
    """A gauge that is 1 between two minutes."""
    return " ".join(["_"] * 2 * first + ["1"] * 2 * (last - first) + ["stale"])


def counting(seconds, until=80):
    return " ".join(str(min(time, until * 60) // seconds) for time in TIMES)


def info(pod=POD, names=NAMES):
    return f"dra_driver_info{{{pod},{names}}}"


def repeats(operation):
    return f'dra_driver_claim_repeated_failures_total{{{POD},operation="{operation}"}}'


def prepares(result):
    labels = f'{POD},operation="prepare",result="{result}"'
    return f"dra_driver_claim_operation_seconds_count{{{labels}}}"


def timing_out(seconds, period, until=80):
    """One claim's prepare() fails after ``seconds``, once in each period."""
    failures = [min(time, until * 60) // period for time in TIMES]
    ages = [max(0, min(time, until * 60) % period - (period - seconds)) for time in TIMES]
    series = {
        repeats("prepare"): [max(0, count - 1) for count in failures],
        prepares("failed"): failures,
        prepares("failed").replace("_count", "_sum"): [count * seconds for count in failures],
        f'dra_driver_oldest_call_seconds{{{POD},method="prepare"}}': ages,
    }
    return {name: " ".join(map(str, values)) for name, values in series.items()}


def rejected(pod=POD):
    return f'dra_driver_publisher_devices_rejected{{{pod},pool="p",by="validation"}}'


def draining(pod, first, last):
    return {
        f'dra_operator_drain_unfinished{{pod="{pod}",maintenance="fan"}}': during(first, last),
        f'dra_operator_maintenances{{pod="{pod}"}}': during(first, last),
    }


ALWAYS = during(0, 80)
AGE = f'dra_driver_oldest_call_seconds{{{POD},method="health"}}'
HUNG = f'alertname="DeviceDriverCallHung",method="health",{NAMES}'
FAILING = f'alertname="DeviceClaimsFailing",operation="prepare",{NAMES}'
REJECTED = f'alertname="DevicesRejected",{NAMES}'
STUCK = 'alertname="DeviceDrainStuck",maintenance="fan"'
NEVER = dict.fromkeys(range(80))
#: The series of each case, and the labels of the one alert that fires in a minute, if any.
CASES = {
    "hung call": ({AGE: counting(1)}, {9: None, 11: HUNG}),
    "relabelled target": ({AGE: counting(1), info(f'{POD},zone="a"'): ALWAYS}, {11: HUNG}),
    "target with a node label": ({AGE.replace("{", '{node="n1",'): counting(1)}, {11: HUNG}),
    "second driver": (
        {AGE: counting(1), info(NEXT_POD, 'driver="nic",node="n1"'): ALWAYS},
        {11: HUNG},
    ),
    "no node": (
        {rejected(NEXT_POD): ALWAYS, info(NEXT_POD, 'driver="fabric"'): ALWAYS},
        {16: 'alertname="DevicesRejected",driver="fabric"'},
    ),
    "one claim fails among others": (
        {repeats("prepare"): counting(90, until=30), prepares("done"): counting(10)},
        {14: None, 18: FAILING, 30: FAILING, 37: None},
    ),
    "each new claim fails": (
        {prepares("failed"): counting(90), prepares("done"): "3x160"},
        {18: FAILING},
    ),
    "each attempt takes five minutes": (
        timing_out(300, 420, until=56),
        dict.fromkeys(range(30, 57), FAILING) | {63: None},
    ),
    "each attempt almost hangs": (timing_out(590, 750), dict.fromkeys(range(41, 80), FAILING)),
    "two slow failures": (timing_out(300, 420, until=14), NEVER),
    "recovery fails": (
        {repeats("recover"): counting(305)},
        dict.fromkeys(range(22, 80), FAILING.replace("prepare", "recover")),
    ),
    "each claim needs two attempts": (
        {prepares("failed"): counting(60), prepares("done"): counting(60)},
        NEVER,
    ),
    "brief failure": ({repeats("prepare"): counting(1, until=5)}, NEVER),
    "restart after old failures": ({repeats("prepare"): "9x60 0x100"}, NEVER),
    "rolling update": (
        {
            rejected(): during(0, 12),
            info(): during(0, 12),
            rejected(NEXT_POD): during(10, 30),
            info(NEXT_POD): during(10, 80),
        },
        {14: None, 16: REJECTED, 31: None},
    ),
    "invalid pool": ({f"dra_driver_publisher_pools_rejected{{{POD}}}": ALWAYS}, {16: REJECTED}),
    "withheld devices": (
        {f'dra_driver_publisher_devices_withheld{{{POD},pool="p"}}': ALWAYS, rejected(): "0x160"},
        NEVER,
    ),
    "two replicas": (draining("a", 0, 65) | draining("b", 0, 80), {59: None, 61: STUCK, 66: STUCK}),
    "operator restarts": (draining("a", 0, 30) | draining("b", 35, 80), {59: None, 61: STUCK}),
    "drain ends in time": (
        draining("a", 0, 59) | {'dra_operator_maintenances{pod="a"}': ALWAYS},
        NEVER,
    ),
}


@pytest.fixture(scope="module")
def promtool(tmp_path_factory):
    return find_promtool(tmp_path_factory.mktemp("promtool"))


@pytest.mark.parametrize("case", CASES)
def test_alerts_fire_only_for_a_lasting_problem(promtool, tmp_path, case):
    series, by_minute = CASES[case]
    series = {"dra_operator_leading": ALWAYS, info(): ALWAYS} | series
    checks = []
    for minute, labels in by_minute.items():
        sample = {"labels": f'{{{labels},severity="warning"}}', "value": 1}
        checks.append(
            {
                "expr": 'sum without (alertstate) (ALERTS{alertstate="firing"})',
                "eval_time": f"{minute}m",
                "exp_samples": [sample] if labels else [],
            }
        )
    inputs = [{"series": name, "values": values} for name, values in series.items()]
    test = {"interval": "30s", "input_series": inputs, "promql_expr_test": checks}
    (tmp_path / "rules.yaml").write_text(json.dumps(shipped_rules()))
    file = tmp_path / "test.yaml"
    file.write_text(
        json.dumps({"rule_files": ["rules.yaml"], "evaluation_interval": "30s", "tests": [test]})
    )
    command = [promtool, "test", "rules", file]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
