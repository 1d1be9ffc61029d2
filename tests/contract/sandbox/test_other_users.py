"""A sandbox beside the folders and processes of another user."""

import signal
from unittest.mock import Mock

import pytest

from dra_core.errors import InvalidValue
from dra_sandbox import processes, sandbox


def test_a_sandbox_in_the_folder_of_another_user_is_not_used(tmp_path, monkeypatch):
    (tmp_path / "ready.json").write_text('{"url": "", "version": "1.37", "nodes": []}')
    monkeypatch.setattr(sandbox, "folder_of", lambda _: tmp_path)
    monkeypatch.setattr(processes, "running", lambda _: {"sandbox": None})
    assert sandbox.Sandbox.find()
    monkeypatch.setattr("os.getuid", lambda: tmp_path.stat().st_uid + 1)
    with pytest.raises(InvalidValue, match="belongs to another user"):
        sandbox.Sandbox.find()


def test_a_refused_signal_means_an_ended_group_only_on_macos(monkeypatch):
    monkeypatch.setattr("os.killpg", Mock(side_effect=PermissionError))
    monkeypatch.setattr(processes, "sys", Mock(platform="darwin"))
    processes.signal_group(None, signal.SIGTERM)
    monkeypatch.setattr(processes, "sys", Mock(platform="linux"))
    with pytest.raises(PermissionError):
        processes.signal_group(None, signal.SIGTERM)
