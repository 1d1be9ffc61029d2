"""The library of the container runtimes accepts the CDI files of a running driver."""

from __future__ import annotations

import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from dra_testing.driver_process import DriverProcess
from dra_testing.prepared_claims import Node
from testcluster import build
from testcluster.cluster import Cluster
from testcluster.progress import Progress

READER = build.Target("cdi", takes="some seconds", folder=Path(__file__).parent / "go" / "cdi")


@pytest.mark.control_plane
def test_each_file_has_the_lowest_version_that_its_content_allows(
    short_path: Path, control_plane: Cluster, start_driver: Callable[..., DriverProcess]
) -> None:
    """Device names begin with the UID of the claim, and old versions forbid a digit there."""
    node = Node(short_path, control_plane, start_driver)
    node.start()
    initials: list[str] = []
    while len(set(initials)) < 16:
        kind = ("plain", "foreign", "edits")[len(initials) % 3]
        claim = node.claim(f"{kind}-{len(initials)}")
        assert node.prepare(claim) == ""
        initials.append(claim[2][0])
    command = [build.provide(READER, Progress()) / "kube", *node.harness.cdi.iterdir()]
    versions = subprocess.check_output(command, text=True).splitlines()
    node.claims.delete_all()
    assert len(versions) == len(initials)
    assert set(versions) == {"0.6.0 0.6.0", "0.7.0 0.7.0"}
