"""What the probes and the resync make of an API server that fails, on a fake clock."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from dra_core.errors import ApiBusy, ApiForbidden, ApiUnauthorized, ApiUnavailable
from dra_operator.cache import resync, watches
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import CLAIMS, PODS, RULES
from dra_service.process import retries
from dra_testing.programs.metric_values import values


@pytest.fixture
def clock(monkeypatch):
    made = SimpleNamespace(seconds=1000.0, monotonic=lambda: made.seconds)
    for module in (watches, resync):
        monkeypatch.setattr(module, "time", made)
    return made


@pytest.fixture
def synced(clock):
    made = watches.Watches(
        Mock(), Mock(), Metrics(), namespaces=(), on_synced=Mock(), handlers=Mock()
    )
    plurals = PODS, CLAIMS, RULES
    made.status.served = Mock(watched=dict.fromkeys(plurals), unwatched={})
    made.status.reflectors = {plural: Mock(plural=plural) for plural in plurals}
    watch(made, clock, 0)
    return made


def watch(synced, clock, seconds, down=()):
    clock.seconds += seconds
    synced._set_down(synced.status.served, set(down))


@pytest.mark.parametrize("plural", [PODS, CLAIMS, RULES])
def test_a_broken_watch_ends_readiness_after_ten_seconds_and_health_after_a_minute(
    synced, clock, plural
):
    watch(synced, clock, 9, down=[plural])
    assert synced.is_current()
    assert synced.knows_all_pods() is (plural == RULES)
    watch(synced, clock, 2, down=[plural])
    assert (synced.is_current(), synced.knows_all_pods(), synced.find_fault()) == (False, False, "")
    watch(synced, clock, 50, down=[plural])
    assert plural in synced.find_fault()
    watch(synced, clock, 1)
    assert (synced.knows_all_pods(), synced.find_fault()) == (True, "")


def test_pods_are_not_all_known_while_a_list_is_due_or_running(synced):
    synced.status.reflectors[CLAIMS].is_following = False
    assert (synced.is_current(), synced.knows_all_pods()) == (True, False)
    synced.status.reflectors[CLAIMS].is_synced = False
    assert not synced.is_current()


@pytest.mark.parametrize(
    ("error", "is_current"), [(ApiUnavailable("down"), False), (ApiBusy("429"), True)]
)
def test_a_server_that_is_away_ends_readiness_although_the_watches_look_open(
    synced, clock, error, is_current
):
    for _ in range(2):
        assert synced.is_current()
        synced._note_failure(error)
        watch(synced, clock, 6)
    assert synced.is_current() is is_current
    synced._repeat(lambda: "an answer")
    assert synced.is_current()


def test_credentials_that_are_rejected_for_a_minute_end_health(synced, clock):
    for _ in range(2):
        assert not synced.find_fault()
        synced._note_failure(ApiUnauthorized("401"))
        watch(synced, clock, 31)
    assert "rejected the credentials" in synced.find_fault()


def test_a_failed_resync_backs_off_and_delays_no_other_resource(clock):
    reflectors = {plural: Mock(plural=plural) for plural in (PODS, CLAIMS)}
    reflectors[PODS].compare.side_effect = ApiUnavailable("down")
    metrics = Metrics()
    made = resync.Resync(Mock(), Mock(uids=lambda _: ()), metrics, lambda: reflectors, Mock())
    for _ in range(16):
        made.run_due(300)
        clock.seconds += 1
    assert [item.compare.call_count for item in reflectors.values()] == [5, 16]
    assert values(metrics)["resyncs_total/incomplete"] == 5


def test_a_read_is_repeated_only_while_the_server_is_unavailable():
    down = ApiUnavailable("down")
    sleep = Mock(return_value=True)
    assert (
        retries.repeat(Mock(side_effect=[*[down] * 5, ApiBusy("429", 20), "page"]), sleep) == "page"
    )
    assert [call.args[0] for call in sleep.mock_calls] == [1, 2, 4, 8, 8, 20]
    with pytest.raises(ApiForbidden):
        retries.repeat(Mock(side_effect=[ApiForbidden("403"), "page"]), sleep)
    with pytest.raises(ApiUnavailable):
        retries.repeat(Mock(side_effect=[down, down, "page"]), sleep, tries=2)
    with pytest.raises(ApiUnavailable):
        retries.repeat(Mock(side_effect=[down, "page"]), lambda _: False)
