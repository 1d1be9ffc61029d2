"""The log says which devices and pods each prepare and unprepare was for."""

import pytest
import structlog
from structlog.contextvars import merge_contextvars
from structlog.testing import capture_logs


@pytest.fixture
def completed():
    with capture_logs() as logs:
        structlog.get_config()["processors"].insert(0, merge_contextvars)
        yield lambda: [line for line in logs if line["event"] == "claim operation completed"]


def test_both_lines_name_the_devices_and_the_pod(driver, completed):
    driver.prepare("a", "gpu-0", "gpu-1", pods=["train"])
    driver.unprepare("a")
    assert [line["operation"] for line in completed()] == ["prepare", "unprepare"]
    assert {line["devices"] for line in completed()} == {"n1/gpu-0, n1/gpu-1"}
    assert {line["pods"] for line in completed()} == {"train"}


def test_after_a_restart_an_unprepare_still_names_the_devices(driver, completed):
    driver.prepare("a", "gpu-0", pods=["train"])
    driver.start()
    driver.unprepare("a")
    assert completed()[-1]["devices"] == "n1/gpu-0"


def test_the_line_of_a_large_claim_stays_short(driver, completed):
    driver.prepare("a", "gpu-0", pods=[f"pod-{number}" for number in range(256)])
    assert completed()[-1]["pods"] == "pod-0, pod-1, pod-2 and 253 more"


def test_a_line_has_nothing_of_an_earlier_claim(driver, completed):
    for name, device in {"a": "gpu-0", "b": "gpu-1", "c": "gpu-2"}.items():
        driver.prepare(name, device, pods=["train"])
    driver.unprepare("unknown")
    assert completed()[-1].keys().isdisjoint({"devices", "pods"})
