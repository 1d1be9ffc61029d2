"""The conformance checks support a driver that hands out its devices only together."""

import sys

import pytest

from dra_testing.driver.node_folders import VENDOR_PROGRAM
from dra_testing.programs.command_line import dra

pytestmark = pytest.mark.slow

FOUR, ALL = "{count: 4}", "{allocationMode: All}"
FOR_ANY_NUMBER = ["answer", "two-devices", "first-available", "other-driver", "admin-access"]
FOR_SINGLE_DEVICES = ["failed-prepare", "two-requests", "several-claims"]


@pytest.fixture
def run(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", VENDOR_PROGRAM["environment"]["PYTHONPATH"])

    def outcomes(variant, fields, *checks):
        (tmp_path / "variant").write_text(variant)
        flags = "-o=json", f"--request={fields}", f"--only={','.join(checks)}"
        driver = (
            sys.executable,
            "-m",
            "dra_driver",
            "--profile=dra_testing.sample_drivers.planted_bugs:Cards",
        )
        done = dra("conformance", *flags, "--", *driver, f"--option=folder={tmp_path}")
        assert done.status < 2, done.err
        return {c["check"]: f"{c['outcome']} {c['message']}".strip() for c in done.json()["checks"]}

    return outcomes


@pytest.mark.parametrize("fields", [FOUR, ALL], ids=["count", "all"])
def test_a_check_keeps_the_number_or_says_why_it_cannot(run, fields):
    found = run("Together", fields, *FOR_ANY_NUMBER, *FOR_SINGLE_DEVICES)
    skipped = "skipped it needs a claim with 1 device, which the driver refuses"
    expected = dict.fromkeys(FOR_ANY_NUMBER, "passed") | dict.fromkeys(FOR_SINGLE_DEVICES, skipped)
    assert found == expected


@pytest.mark.parametrize("fields", [FOUR, ALL], ids=["count", "all"])
def test_a_clash_among_the_devices_is_found(run, fields):
    found = run("TogetherInOneVariable", fields, "two-devices")
    assert found["two-devices"].startswith("failed prepare uses the variable CARD for the devices")


@pytest.mark.parametrize("fields", ["{count: 2}", ALL], ids=["count", "all"])
def test_a_driver_that_accepts_any_number_loses_no_check(run, fields):
    checks = *FOR_ANY_NUMBER, "two-requests", "several-claims", "two-shares"
    results = run("Good", fields, *checks)
    assert results.pop("admin-access").startswith("passed kinds of device: card-0")
    assert set(results.values()) == {"passed"}


@pytest.mark.parametrize("fields", ["{}", "{count: 3}"], ids=["one", "three"])
def test_a_refusal_of_the_requested_number_is_a_failure(run, fields):
    assert "all four cards" in run("Together", fields, "two-requests")["two-requests"]
