"""A repair evicts the clients of a card so that their pods exist until their containers end."""

import pytest

from dra_operator.repair.client import RepairClient
from dra_testing.api.recording_client import RecordingClient


@pytest.mark.parametrize(
    ("grace", "requested"),
    [pytest.param(0, 1, id="no grace period"), pytest.param(30, None, id="usual grace period")],
)
def test_a_client_gets_at_least_one_second(grace, requested):
    api = RecordingClient()
    metadata = {"namespace": "monitoring", "name": "exporter", "uid": "u"}
    pod = {"metadata": metadata, "spec": {"terminationGracePeriodSeconds": grace}}

    RepairClient(api, str, "dragoman-repair").evict_pod(pod)

    (eviction,) = api.writes
    assert eviction.body["deleteOptions"].get("gracePeriodSeconds") == requested
