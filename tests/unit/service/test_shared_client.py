"""What one request or one connection needs does not reach the others."""

import ssl
from contextlib import closing
from unittest.mock import Mock

import pytest
from kubernetes.client import Configuration

from dra_core.errors import ApiUnavailable
from dra_service.kube import watch
from dra_service.kube.client import MERGE, METADATA_ONLY
from dra_service.kube.transport import Transport, configuration_for
from dra_testing.api.recording_client import RecordingClient

URL = "http://127.0.0.1:1"


def test_the_headers_and_the_timeout_of_a_request_end_with_it():
    api = RecordingClient()
    api.write_timeout = 99
    send = api._send = Mock(wraps=api._send)

    api.request("GET", "/thing")
    api.request("PATCH", "/thing", None, {}, content=MERGE, accept=METADATA_ONLY)
    api.request("GET", "/thing")

    before, write, after = send.call_args_list
    assert write.kwargs["silence"] == 99
    assert "Accept-Encoding" not in write.kwargs["headers"]
    assert after == before


def test_each_request_has_all_retries(monkeypatch):
    monkeypatch.setattr("dra_service.kube.client.time", Mock(monotonic=lambda: 0))
    api = RecordingClient()
    api.retries = 1
    api.serve = lambda _: ({}, 503, {"Retry-After": "1"})
    for _ in range(2):
        with pytest.raises(ApiUnavailable):
            api.request("GET", "/thing")
    assert len(api.requests) == 4


def test_a_watch_leaves_its_query_fit_for_the_next_list():
    query = {"fieldSelector": "spec.nodeName=n1"}
    list(watch.watch(RecordingClient(), "/things", query, "1"))
    assert query == {"fieldSelector": "spec.nodeName=n1"}


def test_a_connection_neither_uses_nor_changes_the_default_of_the_official_client(monkeypatch):
    theirs = Configuration(host="http://127.0.0.1:2", api_key={"BearerToken": "theirs"})
    monkeypatch.setattr(Configuration, "_default", theirs)
    before = dict(vars(theirs))

    with closing(Transport(URL, "", ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))):
        assert vars(Configuration.get_default()) == before
    assert not configuration_for(URL, "", "", verifies=True).api_key
