"""``prepare`` waits for the driver's first ``pools()``. Nothing else does."""

import concurrent.futures

import pytest

from testcluster.polling import wait_for

pytestmark = pytest.mark.any_cluster


def prepared_before_a_slow_start(node, *devices):
    claims = [node.claim(device) for device in devices]
    driver = node.start("--option=count=2")
    assert [node.prepare(claim) for claim in claims] == [""] * len(claims)
    driver.kill()
    (node.harness.folder / "scanning").touch()
    (node.harness.folder / "calls").write_text("")
    return claims


def calls(node):
    return (node.harness.folder / "calls").read_text().splitlines()


def test_only_a_new_claim_waits(node):
    (old,) = prepared_before_a_slow_start(node, "plain-0")
    driver = node.start("--option=count=2")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        waiting = pool.submit(node.prepare, node.claim("plain-1"))
        driver.wait_for("claim operation waits")
        assert node.prepare(old) == ""
        assert node.unprepare(old) == ""
        assert calls(node) == [f"unprepare {old.uid}"]
        (node.harness.folder / "scanning").unlink()
        assert waiting.result() == ""


@pytest.mark.slow
def test_the_kubelet_learns_what_the_claim_waits_for(node):
    (node.harness.folder / "scanning").touch()
    node.start("--claim-timeout=1")
    claim = node.claim("plain-0")
    reason = "still waiting for the driver's first call of pools()"
    wait_for("the answer has the reason", lambda: reason in node.prepare(claim))
    assert node.files() == set()


@pytest.mark.slow
def test_after_a_reboot_the_recovery_waits_and_delays_no_unprepare(node):
    kept, ended = prepared_before_a_slow_start(node, "plain-0", "plain-1")
    node.reboot()
    node.start("--option=count=2").wait_for("claim operation waits")
    assert node.unprepare(ended) == ""
    assert calls(node) == [f"unprepare {ended.uid}"]
    (node.harness.folder / "scanning").unlink()
    wait_for("the other claim is prepared again", node.harness.cdi_file(kept.uid).exists)
