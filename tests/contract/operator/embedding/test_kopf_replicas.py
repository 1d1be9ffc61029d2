"""A user's kopf handlers run on one replica at a time, and the probes speak for them."""

import contextlib
import re
import signal

import pytest

from dra_testing.api.fault_proxy import FaultProxy, administrator
from dra_testing.operator.faulty_operator import LONG
from dra_testing.operator.kopf_replica import (
    HANDLER,
    LEASE,
    PAGE,
    WAYS,
    Replica,
)
from testcluster.polling import wait_for

pytestmark = [pytest.mark.control_plane, pytest.mark.any_cluster, pytest.mark.slow]


def working(
    decorator,
    define="def",
    work="while not os.path.exists(__file__ + '.end'): time.sleep(0.1)",
    **limits,
):
    """A handler that ignores kopf's wish to stop. ``limits`` are those of the supervisor."""
    return f"""
import ctypes, os, time, kopf
from dra_operator.embedding import supervisor
vars(supervisor).update({limits})

@kopf.{decorator}("resourceclaims")
{define} work(**_):
    print("at work")
    {work}
"""


def test_of_two_replicas_one_handles_each_claim(harness):
    with Replica(harness, HANDLER, name="first") as first:
        first.wait_for("became leader", timeout=LONG)
        with Replica(harness, HANDLER, WAYS["flag"], name="second") as second:
            assert second.wait_for("handlers wait for the Lease", timeout=LONG)["holder"] == "first"
            wait_for("the standby is ready", lambda: second.get("/readyz")[0] == 200, LONG)
            harness.create_claim("early")
            harness.wait_labelled("early")
            assert first.stop(LONG) == 0
            harness.create_claim("late")
            harness.wait_labelled("late")
            assert second.stop(LONG) == 0
    seen = [[it.count(f"new claim {name}") for name in ("early", "late")] for it in (first, second)]
    assert seen == [[1, 0], [0, 1]]
    assert len(second.events("handlers wait for the Lease")) == 1


def test_a_second_kopf_set_up_as_on_the_page_leaves_the_finalizer_of_the_first(harness):
    setup = re.search(r"```python\n(@kopf.on.startup.*?)```", PAGE, re.DOTALL)[1]
    source = working("on.event", work="pass") + setup
    finalizers = ["kopf.zalando.org/KopfFinalizerMarker"]
    claim = harness.create_claim("c")
    harness.cluster.api("PATCH", claim, {"metadata": {"finalizers": finalizers}})
    with Replica(harness, source, WAYS["plain"]) as second:
        second.wait_printed("at work")
        harness.cluster.api("PATCH", claim, {"metadata": {"labels": {"a": "b"}}})
        second.wait_printed("at work", times=2)
    assert harness.read_claim("c")["metadata"]["finalizers"] == finalizers
    with Replica(harness, source.removesuffix(setup), WAYS["plain"], name="control"):
        wait_for(
            "it is removed", lambda: not harness.read_claim("c")["metadata"].get("finalizers"), LONG
        )


ON_DELETE = """
@kopf.on.delete("resourceclaims")
def deleted(name, **_):
    print(f"deleted claim {name}")
"""


def test_handlers_that_move_to_a_separate_program_continue_where_they_left_off(harness):
    with Replica(harness, HANDLER + ON_DELETE, WAYS["flag"], name="before") as before:
        harness.create_claim("kept")
        gone = harness.create_claim("gone")
        harness.wait_labelled("kept")
        harness.wait_labelled("gone")
        assert before.stop(LONG) == 0
    with harness.operator() as operator:
        operator.wait_ready()
        harness.cluster.api("DELETE", gone)
        with Replica(harness, HANDLER + ON_DELETE, WAYS["plain"], name="after") as after:
            after.wait_printed("deleted claim gone")
            wait_for("it is gone", lambda: harness.cluster.client.call("GET", gone).code == 404)
            harness.create_claim("new")
            harness.wait_labelled("new")
    assert after.count("new claim kept") == 0
    assert harness.read_claim("kept")["metadata"]["finalizers"]


FAILS_TO_START = """
import os
@kopf.on.startup()
def check(**_):
    if not os.path.exists(__file__ + ".end"):
        raise kopf.TemporaryError("a variable is missing", delay=0.3)
"""


def test_a_replica_is_not_ready_and_has_no_lease_until_its_startup_succeeds(harness):
    with Replica(harness, HANDLER + FAILS_TO_START) as replica:
        replica.wait_printed("a variable is missing", times=8)
        assert replica.get("/readyz")[0] == 0
        assert harness.cluster.client.call("GET", LEASE).code == 404
        (harness.folder / "only.py.end").touch()
        wait_for("it is ready", lambda: replica.get("/readyz")[0] == 200, LONG)
        replica.wait_printed("became leader")
        assert harness.lease_holder() == "only"


@pytest.mark.parametrize("way", ["embedded", "flag"])
def test_the_lease_is_renewed_until_the_last_handler_has_ended(harness, way):
    harness.create_claim("c")
    cleanup = "@kopf.on.cleanup()\ndef cleaned(**_): print('cleaned up')"
    renewals = set()

    def count_renewals():
        renewals.add(harness.cluster.api("GET", LEASE)["spec"]["renewTime"])
        return len(renewals)

    with Replica(harness, working("timer", GRACE=600) + cleanup, WAYS[way]) as replica:
        replica.wait_printed("at work")
        replica.signal(signal.SIGTERM)
        replica.wait_printed("cleaned up")
        wait_for("it renews the Lease", lambda: count_renewals() > 2, LONG)
        assert harness.lease_holder() == "only"
        (harness.folder / "only.py.end").touch()
        assert replica.process.wait(LONG) == 0
    assert not harness.lease_holder()


HANDLERS = [("daemon", "def"), ("on.create", "async def")]


@pytest.mark.parametrize("handler", HANDLERS, ids=" ".join)
def test_a_handler_that_does_not_stop_ends_the_process_and_the_lease_stays(harness, handler):
    harness.create_claim("c")
    with Replica(harness, working(*handler, GRACE=1)) as replica:
        replica.wait_printed("at work")
        assert replica.stop(LONG) == 1
    assert harness.lease_holder() == "only"
    assert replica.count("Error: dra-operator: a handler still works 1 s after") == 1


@pytest.mark.parametrize("handler", HANDLERS, ids=" ".join)
def test_a_replica_that_loses_the_lease_ends_whatever_its_handlers_do(harness, handler):
    harness.create_claim("c")
    with Replica(harness, working(*handler)) as replica:
        replica.wait_printed("at work")
        harness.cluster.api("PATCH", LEASE, {"spec": {"holderIdentity": "other"}})
        assert replica.process.wait(LONG) == 1
    assert replica.count("Error: dra-operator: the Lease is lost") == 1
    assert not replica.count("Traceback")
    assert not list(harness.folder.glob("tmp*")), "the client's key is left"


def test_a_handler_that_stops_all_threads_ends_the_process_within_the_lease(harness):
    harness.create_claim("c")
    with Replica(harness, working("daemon", work="ctypes.PyDLL(None).sleep(600)")) as replica:
        replica.wait_printed("at work")
        assert replica.process.wait(LONG) == 1
    timer = re.search(r"Timeout \(0:00:([\d.]+)\)", replica.text())
    assert float(timer[1]) <= 13, "the Lease lasts 15 s"
    assert replica.count(" in work")


def test_healthz_fails_for_a_blocked_event_loop_but_not_for_a_long_handler(harness):
    long = "time.sleep(5); print('still at work'); time.sleep(600)"
    source = working("daemon", work=long, STALLED=4) + working("on.update", "async def")
    claim = harness.create_claim("c")
    with Replica(harness, source) as replica:
        replica.wait_printed("still at work")
        assert replica.liveness()["ok"]
        wait_for("kopf knows it", lambda: harness.read_claim("c")["metadata"]["annotations"], LONG)
        harness.cluster.api("PATCH", claim, {"metadata": {"labels": {"a": "b"}}})
        replica.wait_printed("at work", times=3)
        wait_for("it fails", lambda: "must not block" in replica.get("/healthz")[1], LONG)
        assert replica.get("/healthz")[0] == 503
        (harness.folder / "only.py.end").touch()
        assert replica.liveness()["ok"]
        replica.kill()


def test_liveness_fails_with_the_operator(harness):
    impatient = "from dra_operator.cache import watches\nwatches.UNHEALTHY_AFTER = 1.0\n"
    with contextlib.closing(FaultProxy(administrator(harness.cluster), harness.folder)) as proxy:
        proxy.add(lambda _: True, status=401)
        with Replica(
            harness, impatient, probes="kopf", KUBECONFIG=str(proxy.kubeconfig)
        ) as replica:
            wait_for("it fails", lambda: replica.get("/healthz")[0] == 500, LONG)
            replica.wait_printed("WatchesHealthy: no resource can be watched")
