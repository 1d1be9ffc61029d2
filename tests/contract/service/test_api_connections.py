"""Errors of requests without an answer, and watches through proxies."""

from __future__ import annotations

import json
import socket
import threading
from pathlib import Path

import pytest

from dra_core.errors import ApiUnavailable, ApiUnreachable
from dra_service.kube.client import ApiClient
from dra_testing.api import proxies
from dra_testing.operator.operator_process import Operator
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


@pytest.mark.parametrize("scheme", ["socks5", "http"])
def test_the_operator_watches_through_a_proxy_with_a_server_name(control_plane, tmp_path, scheme):
    content = json.loads(control_plane.kubeconfig.read_text())
    cluster = content["clusters"][0]["cluster"]
    with proxies.proxy() as proxy:
        cluster["server"] = cluster["server"].replace("127.0.0.1", "api.invalid")
        cluster |= {"proxy-url": f"{scheme}://{proxy.address}", "tls-server-name": "kubernetes"}
        (tmp_path / "config").write_text(json.dumps(content))
        flags = ("--mode=observe", "--no-leader-election")
        with Operator(None, tmp_path / "log", *flags, account=tmp_path / "config") as operator:
            operator.wait_synced()
            assert operator.stop() == 0
