"""Starting and stopping a sandbox."""

from __future__ import annotations

import sys
import tempfile
from pathlib import Path

import pytest

from dra_core.errors import InvalidValue
from dra_sandbox.sandbox import Sandbox, SandboxFailed


def test_a_second_start_leaves_the_running_sandbox_alone(
    short_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(short_path))
    with Sandbox.start("twice", nodes=()) as first:
        with pytest.raises(InvalidValue, match="sandbox 'twice' is already running"):
            Sandbox.start("twice")
        found = Sandbox.find("twice")
        assert found is not None
        assert found.url == first.url
    assert Sandbox.find("twice") is None


def test_without_its_extra_it_names_the_package_to_install(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "grpc", None)
    with pytest.raises(SandboxFailed, match=r"'grpc' is missing.*'dragoman\[sandbox\]'"):
        Sandbox.start("incomplete")
