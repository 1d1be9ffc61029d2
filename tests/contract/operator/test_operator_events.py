"""An Event that cannot be recorded is a warning, unless its namespace has been deleted."""

import pytest
from structlog.testing import capture_logs

from dra_core.model.reduced import Pod
from dra_core.names import PodUID
from dra_operator.process.events import KubeEventRecorder
from dra_service.kube.client import ApiClient
from testcluster.polling import wait_for

pytestmark = pytest.mark.any_cluster
NAMESPACES = "/api/v1/namespaces"


def levels(cluster, namespace, server_path=""):
    api = ApiClient.connect(cluster.kubeconfig)
    request = api.request
    api.request = lambda method, path, *more: request(method, server_path + path, *more)
    events = KubeEventRecorder(api, lambda _: None, "operator-1", "Detach")
    with capture_logs() as logs:
        events.record(Pod(namespace, "p", PodUID("uid")), "Normal", "Detached", "it is detached")
    return [log["log_level"] for log in logs if log["event"] == "failed to record event"]


def test_a_terminating_namespace_is_no_warning(control_plane):
    metadata = {"name": "events-terminating", "finalizers": ["example.com/wait"]}
    path = f"{NAMESPACES}/events-terminating"
    control_plane.api("POST", NAMESPACES, {"metadata": metadata})
    assert levels(control_plane, "events-terminating") == []
    control_plane.api("DELETE", path)
    try:
        assert wait_for("a refusal", lambda: levels(control_plane, "events-terminating")) == [
            "debug"
        ]
    finally:
        control_plane.api("PATCH", path, {"metadata": {"finalizers": None}})


def test_a_namespace_that_is_gone_is_no_warning(control_plane):
    assert levels(control_plane, "events-gone") == ["debug"]


def test_a_missing_api_is_a_warning(control_plane):
    assert levels(control_plane, "default", server_path="/missing") == ["warning"]
