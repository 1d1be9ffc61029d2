"""``dra state``: inspects and repairs the checkpoints of prepared claims on a node.

The driver's modules are imported late: they need Linux, and ``dra`` imports this one before it
refuses the command on Windows.
"""
# ruff: noqa: PLC0415

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from dra_cli import terminal
from dra_cli.inputs import options
from dra_core import names
from dra_core.errors import InvalidValue, counted
from dra_core.names import ClaimUID
from dra_service import help_pages

if TYPE_CHECKING:
    from dra_driver.claims.inspection import ClaimFiles, Inspection

_Command = Callable[..., Any]


@click.group(cls=help_pages.Group)
def state() -> None:
    """Inspect and repair a driver's checkpoints of prepared claims.

    A driver built with dragoman keeps a checkpoint file for each claim that it has prepared. These
    commands read the driver's plugin directory on a node, or a copy of it. They need neither a
    running driver nor an API server. The driver also repairs its own files when it starts.

    Examples:
      # List the claims that the driver for host devices has prepared
      dra state inspect /var/lib/kubelet/plugins/host.dragoman.internal

      # Check their files for damage
      dra state verify /var/lib/kubelet/plugins/host.dragoman.internal
    """


def _folder_options(command: _Command) -> _Command:
    folder = click.Path(exists=True, file_okay=False, path_type=Path)
    cdi = click.option(
        "--cdi-dir",
        type=click.Path(path_type=Path),
        default="/var/run/cdi",
        show_default=True,
        envvar="DRA_DRIVER_CDI_DIR",
        show_envvar=True,
        help="Look for the claims' CDI files in this directory of the container runtime.",
    )
    name = click.option(
        "--driver-name", help="Use this driver name.  [default: the name of DIRECTORY]"
    )
    return click.argument("folder", type=folder, metavar="DIRECTORY")(cdi(name(command)))


@state.command()
@_folder_options
@options.no_headers
def inspect(*, folder: Path, cdi_dir: Path, driver_name: str | None, no_headers: bool) -> None:
    """List the prepared claims and their devices.

    DIRECTORY is the driver's plugin directory on a node, or a copy of it.

    Examples:
      # List the claims that a driver has prepared on this node
      dra state inspect /var/lib/kubelet/plugins/gpu.example.com

      # Read copies of a node's directories
      dra state inspect plugin --cdi-dir cdi --driver-name gpu.example.com
    """
    from dra_driver.claims.inspection import State

    claims = _open(folder, cdi_dir, driver_name).claims()
    rows = [("CLAIM", "UID", "STATE", "DEVICES")]
    for claim in claims:
        devices = ", ".join(f"{d.pool}/{d.device}".lstrip("/") for d in claim.devices)
        rows.append((claim.name or "(unknown)", claim.uid, claim.state.value, devices))
    terminal.lines(terminal.table(rows[1:] if no_headers else rows))
    for claim in claims:
        if claim.state is State.UNFINISHED:
            terminal.notice(f"{_title(claim)}: {claim.problem}")


@state.command()
@_folder_options
def verify(*, folder: Path, cdi_dir: Path, driver_name: str | None) -> int:
    """Check the files of the prepared claims.

    The command reports damaged or missing files, and hardware that is prepared for two claims.
    DIRECTORY is the driver's plugin directory on a node, or a copy of it.

    Exit status: 1 if there is a problem.

    Examples:
      # Check a driver's files on this node
      dra state verify /var/lib/kubelet/plugins/gpu.example.com
    """
    from dra_driver.claims.inspection import State

    claims = _open(folder, cdi_dir, driver_name).claims()
    problems = [claim for claim in claims if claim.state is not State.PREPARED]
    for claim in problems:
        terminal.line(f"{_title(claim)}: {claim.problem}")
    terminal.line(f"{counted(len(claims), 'claim')}, {len(problems)} with a problem")
    return 1 if problems else 0


@state.command()
@_folder_options
@click.option(
    "--forget",
    "forgotten",
    multiple=True,
    metavar="UID",
    help="Delete all files of this claim to release its devices. First make sure that no "
    "container uses them. The flag can be repeated.",
)
@click.option(
    "--yes",
    is_flag=True,
    help="Apply the changes. Without this flag, the command only prints them.",
)
def repair(
    *, folder: Path, cdi_dir: Path, driver_name: str | None, forgotten: Sequence[str], yes: bool
) -> None:
    """Restore missing CDI files, and rename damaged checkpoints.

    DIRECTORY is the driver's plugin directory on a node, or a copy of it. The command changes
    nothing without --yes. You do not need to stop the driver.

    Examples:
      # Show what would be repaired
      dra state repair /var/lib/kubelet/plugins/gpu.example.com

      # Apply the repairs
      dra state repair /var/lib/kubelet/plugins/gpu.example.com --yes
    """
    from dra_driver.claims.inspection import REPAIRS

    inspection = _open(folder, cdi_dir, driver_name)
    claims = {claim.uid: claim for claim in inspection.claims()}
    for uid in forgotten:
        if uid not in claims:
            raise InvalidValue(f"--forget {uid}: no such claim; see dra state inspect {folder}")
    actions = {uid: REPAIRS[claim.state] for uid, claim in claims.items() if claim.state in REPAIRS}
    actions |= {ClaimUID(uid): "delete all files" for uid in forgotten}
    for uid, action in actions.items():
        terminal.line(f"{_title(claims[uid])}: {action}")
        if not yes:
            continue
        if uid not in forgotten:
            inspection.repair(uid)
        elif warning := inspection.forget(uid):
            terminal.notice(f"warning: {warning}")
    if actions:
        terminal.line("done" if yes else "nothing was changed; add --yes to apply these repairs")
    else:
        terminal.line("nothing to repair")


def _open(folder: Path, cdi_dir: Path, driver_name: str | None) -> Inspection:
    from dra_driver.claims.inspection import Inspection

    name = names.check_driver_name(driver_name or folder.resolve().name)
    inspection = Inspection(name, folder, cdi_dir)
    if not ((folder / "claims").is_dir() or inspection.claims()):
        raise InvalidValue(
            f"{folder} has no folder 'claims'; use the folder of a driver, such as "
            "/var/lib/kubelet/plugins/host.dragoman.internal"
        )
    return inspection


def _title(claim: ClaimFiles) -> str:
    return f"claim {claim.name} (UID {claim.uid})" if claim.name else f"claim with UID {claim.uid}"
