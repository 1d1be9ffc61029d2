"""How the driver reads claims: with which timeout, in pages, and while the server is away."""

from functools import partial
from unittest.mock import Mock

import pytest

from dra_core.errors import ApiUnavailable
from dra_core.model.claims import ClaimReference
from dra_driver.claims import recovery_loop
from dra_driver.claims.claim_client import ClaimClient
from dra_testing.driver.claims_in_memory import ClaimServer, ClaimsHarness
from testcluster.polling import wait_for

TICK = 0.01
until = partial(wait_for, "the driver's background work", interval=TICK)


def test_a_short_timeout_holds_only_for_the_client_that_asked_for_it():
    server = ClaimServer()
    server.allocate("a", "gpu-0")
    server.timeout = 600
    send = server._send = Mock(wraps=server._send)
    usual = ClaimClient(server)

    for client in usual.with_timeout(300), usual:
        client.read(ClaimReference("team", "a", "a"))
    assert [call.kwargs["silence"] for call in send.call_args_list] == [300, 600]


def test_claims_are_found_on_every_page():
    server = ClaimServer()
    for uids, token in ("ab", "second"), ("", "third"), ("c", ""):
        items = [{"metadata": {"namespace": uid, "name": "same", "uid": uid}} for uid in uids]
        server.answer({"metadata": {"continue": token}, "items": items})
    assert [claim.namespace for claim in ClaimClient(server).find({"a", "c"})] == ["a", "c"]


def test_an_answer_without_a_uid_does_not_show_that_the_claim_is_deleted():
    server = ClaimServer()
    server.answer({"metadata": {"name": "a"}, "spec": {}})
    with pytest.raises(ApiUnavailable, match="is not a ResourceClaim"):
        ClaimClient(server).read(ClaimReference("team", "a", "a"))


@pytest.fixture
def node(tmp_path, monkeypatch):
    """A stopped driver with the claim "a"."""
    monkeypatch.setattr(recovery_loop, "INTERVAL", TICK)
    harness = ClaimsHarness(tmp_path)
    harness.start()
    assert harness.prepare("a", "gpu-0") == ""
    harness.stop()
    yield harness
    harness.stop()


def test_a_start_without_the_server_prepares_the_claim_again(node):
    node.server.failing["GET"] = 503
    node.start(edits_changed=True)
    until(lambda: node.vendor.calls)
    assert node.vendor.calls == ["prepare a"]


@pytest.mark.parametrize("change", [{"uid": "namesake"}, {"node": "n2"}, {"device": "gpu-1"}])
def test_an_ended_claim_stays_ended_during_an_outage_and_can_return_after_it(node, change):
    def is_skipped():
        count = len(node.server.requests)
        until(lambda: node.vendor.calls or len(node.server.requests) >= count + 2)
        return not node.vendor.calls

    node.server.allocate("a", **{"device": "gpu-0"} | change)
    node.start(edits_changed=True)
    assert is_skipped()
    node.server.failing["GET"] = 503
    assert is_skipped()

    node.server.allocate("a", "gpu-0")
    node.server.failing.clear()
    until(lambda: node.vendor.calls == ["prepare a"])
