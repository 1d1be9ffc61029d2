"""A write of a handler in the operator's registry is repeated only if that can help."""

import asyncio
from unittest.mock import AsyncMock, Mock

import aiohttp
import pytest
import yarl
from structlog.testing import capture_logs

from dra_operator.cache.watch_requests import WatchRequests

URL = yarl.URL("https://server/api/v1/namespaces/a/pods/p")
MERGE_PATCH = "application/merge-patch+json"


def status_for_kopf(status, content=MERGE_PATCH):
    request = Mock(method="PATCH", url=URL, headers={"Content-Type": content})
    response = Mock(status=status, ok=status < 400, reason="", headers={}, read=AsyncMock())
    return asyncio.run(WatchRequests({})(request, AsyncMock(return_value=response))).status


@pytest.mark.parametrize("status", [400, 403, 413, 422])
def test_a_refused_write_is_logged_and_dropped(status):
    with capture_logs() as logs:
        assert status_for_kopf(status) == 404

    assert [(item["path"], item["code"]) for item in logs] == [(URL.path, status)]


@pytest.mark.parametrize("status", [401, 409, 429, 500, 503, 504])
def test_a_temporary_error_is_repeated(status):
    with pytest.raises(aiohttp.ClientConnectionError):
        status_for_kopf(status)


def test_kopf_learns_that_the_test_of_a_json_patch_has_failed():
    assert status_for_kopf(422, "application/json-patch+json") == 422
