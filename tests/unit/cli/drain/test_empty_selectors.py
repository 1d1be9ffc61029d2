"""An unset shell variable must not turn a selection into "all"."""

from __future__ import annotations

from pathlib import Path

import pytest

from dra_testing.programs.command_line import dra


@pytest.mark.parametrize(
    ("command", "flag"),
    [
        *((["drain", "--driver=a.io"], flag) for flag in ("node", "name", "context", "as")),
        *((["undrain", "--driver=a.io"], flag) for flag in ("node", "name", "context", "as")),
        (["drain", "--node=a"], "driver"),
        (["undrain", "--name=a"], "driver"),
    ],
)
def test_an_empty_flag_is_refused(command: list[str], flag: str, tmp_path: Path) -> None:
    done = dra(*command, f"--{flag}", "", f"--kubeconfig={tmp_path}/none")
    assert done.status == 2
    assert f"--{flag} is empty" in done.err
