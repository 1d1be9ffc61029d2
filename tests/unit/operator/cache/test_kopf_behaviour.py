"""What the operator relies on in kopf, though it is no part of kopf's interface."""

import asyncio
from unittest.mock import AsyncMock, MagicMock, Mock

import kopf
import pytest
from kopf._cogs.clients import scanning
from kopf._core.reactor import observation

from dra_operator.cache import kopf_settings
from dra_service.process import retries
from dra_service.process.backoff import Backoff
from dra_testing.operator.kopf_simulation import PAGE, pod
from testcluster.polling import wait_for


def without_devices(number, version=1):
    return pod(number, version) | {"spec": {}}


def delivered(simulation):
    """Returns the names of the pods that kopf gives to the handler, up to pod-1."""
    handle = simulation.store.handle = Mock(wraps=simulation.store.handle)
    simulation.run_until_watching()
    wait_for("the last pod", lambda: simulation.handled["pod-1"])
    return [call.args[2]["metadata"]["name"] for call in handle.call_args_list]


def test_it_reads_a_list_with_the_method_json(simulation):
    simulation.pods = [without_devices(0), pod(1)]
    assert delivered(simulation) == ["pod-1"]


def test_it_reads_a_watch_with_the_method_iter_chunked(simulation):
    simulation.pods = []
    simulation.backlog = [without_devices(0, 2), pod(1, 3)]
    assert delivered(simulation) == ["pod-1"]


def test_it_resumes_a_watch_from_a_bookmark_that_has_only_a_version(simulation):
    simulation.pods = []
    simulation.backlog = [without_devices(0, 7)]
    simulation.run_until_watching()
    assert simulation.watched_from == "7"


def test_it_begins_one_list_anew_after_a_payload_error(simulation):
    def never_again():
        simulation.expiry = float("inf")

    simulation.pods = list(map(without_devices, range(PAGE + 1)))
    simulation.expiry = -1
    simulation.on_expiry = never_again
    starts = Mock()
    simulation.watches.on_start.append(starts)
    simulation.run_until_watching()
    assert (simulation.lists, starts.call_count) == (2, 1)


@pytest.mark.parametrize("parameter", ["continue", "watch"])
def test_it_repeats_a_failed_request_without_a_pause_or_limit_of_its_own(
    simulation, monkeypatch, parameter
):
    monkeypatch.setattr(retries, "BACKOFF", Backoff(0, 0))
    refusals = [True] * 40
    simulation.pods = list(map(without_devices, range(PAGE + 1)))
    simulation.refuses = lambda query: parameter in query and refusals and refusals.pop()
    simulation.run_until_watching()
    assert (simulation.lists, refusals) == (1, [])


def test_its_warning_of_missing_resources_has_the_words_that_the_operator_filters(
    simulation, caplog
):
    simulation.pods = []
    simulation.run_until_watching()
    assert any(kopf_settings.UNRESOLVED in str(record.msg) for record in caplog.records)


@pytest.mark.parametrize(("event_type", "is_ignored"), [(None, True), ("ADDED", False)])
def test_it_ignores_listed_crds_so_the_handlers_need_not_get_them(
    monkeypatch, event_type, is_ignored
):
    scan = AsyncMock(return_value=[])
    monkeypatch.setattr(scanning, "scan_resources", scan)
    insights = MagicMock(backbone=AsyncMock())
    processing = observation.process_discovered_resource_event(
        raw_event={"type": event_type, "object": {"spec": {"group": "a.test"}}},
        settings=kopf_settings.settings(),
        registry=kopf.OperatorRegistry(),
        insights=insights,
    )
    asyncio.run(processing)
    assert scan.called != is_ignored
    assert bool(insights.mock_calls) != is_ignored
