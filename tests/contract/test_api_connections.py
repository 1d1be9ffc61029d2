"""Errors of requests without an answer."""

from __future__ import annotations

import socket
import threading
from pathlib import Path

import pytest

from dra_core.errors import ApiUnavailable, ApiUnreachable
from dra_service.kube.client import ApiClient
from testcluster import kubeconfig


def test_a_refused_connection_is_unreachable(tmp_path: Path) -> None:
    api = ApiClient.connect(kubeconfig.write(tmp_path / "kubeconfig"))
    with pytest.raises(ApiUnreachable, match="no answer"):
        api.request("POST", "/x", None, {})


def test_a_lost_connection_is_only_unavailable(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def accept_and_close() -> None:
            listener.accept()[0].close()

        hang_up = threading.Thread(target=accept_and_close)
        hang_up.start()
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        api = ApiClient.connect(kubeconfig.write(tmp_path / "kubeconfig", url))
        with pytest.raises(ApiUnavailable, match="no answer") as caught:
            api.request("POST", "/x", None, {})
        hang_up.join()
    assert not isinstance(caught.value, ApiUnreachable)
