"""On which addresses the probe server answers."""

from __future__ import annotations

import urllib.error
import urllib.request
from contextlib import closing

import pytest

from dra_service.process.probes import ProbeServer


def answers(host: str, port: int) -> bool:
    try:
        with closing(urllib.request.urlopen(f"http://{host}:{port}/healthz", timeout=20.0)):
            return True
    except urllib.error.URLError:
        return False


@pytest.mark.parametrize(
    ("address", "hosts"),
    [
        ("127.0.0.1", {"127.0.0.1"}),
        ("::1", {"[::1]"}),
        ("0.0.0.0", {"127.0.0.1"}),  # noqa: S104 - for this test only
        ("::", {"127.0.0.1", "[::1]"}),
        ("", {"127.0.0.1", "[::1]"}),
    ],
)
def test_probes_are_served_for_ipv4_and_ipv6(address: str, hosts: set[str]) -> None:
    server = ProbeServer((address, 0), {"/healthz": list})
    server.start()
    try:
        assert {host for host in ("127.0.0.1", "[::1]") if answers(host, server.port)} == hosts
    finally:
        server.stop()
