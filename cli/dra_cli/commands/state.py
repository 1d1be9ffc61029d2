"""``dra state``: inspects and repairs the checkpoints of prepared claims on a node.

The driver's modules are imported late: they need Linux, and ``dra`` imports this one before it
refuses the command on Windows.
"""
# ruff: noqa: PLC0415

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from dra_cli import terminal
from dra_cli.inputs import node_folders, options
from dra_core import names
from dra_core.errors import InvalidValue, counted
from dra_core.names import ClaimUID
from dra_service import help_pages

if TYPE_CHECKING:
    from dra_driver.claims.inspection import ClaimFiles, Inspection

_Command = Callable[..., Any]

#: Seconds to wait for the driver's unprepare, or for its next health check.
_ANSWER_TIMEOUT: Final = 60.0


@click.group(cls=help_pages.Group)
def state() -> None:
    """Inspect and repair a driver's checkpoints of prepared claims.

    A driver built with dragoman keeps a checkpoint file for each claim that it has prepared. These
    commands read the driver's plugin directory on a node, or a copy of it. Except for
    --unprepare and --clear-taint, they need neither a running driver nor an API server. The driver
    also repairs its own files when it starts.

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
    "--unprepare",
    "unprepared",
    multiple=True,
    metavar="UID",
    help="Have the driver unprepare this claim, and release its devices if that succeeds. First "
    "make sure that no container uses them. The flag can be repeated.",
)
@click.option(
    "--forget",
    "forgotten",
    multiple=True,
    metavar="UID",
    help="Release this claim's devices without the driver's unprepare, for hardware that is gone. "
    "Nothing is wiped, so the next pod can get the last one's data. The flag can be repeated.",
)
@click.option(
    "--clear-taint",
    "cleared",
    multiple=True,
    metavar="POOL/DEVICE",
    help="Have the driver remove its taint 'unhealthy' from this device, unless it still reports "
    "a fault. First make sure that the device works. The flag can be repeated.",
)
@click.option(
    "--yes",
    is_flag=True,
    help="Apply the changes. Without this flag, the command only prints them.",
)
def repair(
    *,
    folder: Path,
    cdi_dir: Path,
    driver_name: str | None,
    unprepared: Sequence[str],
    forgotten: Sequence[str],
    cleared: Sequence[str],
    yes: bool,
) -> int:
    """Restore missing CDI files, rename damaged checkpoints, release claims, and clear taints.

    DIRECTORY is the driver's plugin directory on a node, or a copy of it. The command changes
    nothing without --yes. You do not need to stop the driver.

    Exit status: 1 if a claim of --unprepare still has its devices, or a device of
    --clear-taint its taint.

    Examples:
      # Show what would be repaired
      dra state repair /var/lib/kubelet/plugins/gpu.example.com

      # Apply the repairs
      dra state repair /var/lib/kubelet/plugins/gpu.example.com --yes
    """
    from dra_cli.inputs import health_taints
    from dra_driver.claims.inspection import REPAIRS

    inspection = _open(folder, cdi_dir, driver_name)
    claims = {claim.uid: claim for claim in inspection.claims()}
    _check_uids(folder, claims, unprepared, forgotten)
    health_taints.check_tainted(folder, cleared)
    actions = {uid: REPAIRS[claim.state] for uid, claim in claims.items() if claim.state in REPAIRS}
    actions |= {ClaimUID(uid): "have the driver unprepare it" for uid in unprepared}
    actions |= {ClaimUID(uid): "delete all files; nothing is wiped" for uid in forgotten}
    for uid, action in actions.items():
        terminal.line(f"{_title(claims[uid])}: {action}")
        if not yes:
            continue
        if uid in unprepared:
            inspection.request_unprepare(uid)
        elif uid not in forgotten:
            inspection.repair(uid)
        elif warning := inspection.forget(uid):
            terminal.notice(f"warning: {warning}")
    requested = [claim for uid, claim in claims.items() if uid in unprepared]
    is_done = _clear_taints(folder, cleared, yes=yes)
    if yes and requested:
        is_done &= _wait_until_released(inspection, folder, requested)
    if not is_done:
        return 1
    if actions or cleared:
        terminal.line("done" if yes else "nothing was changed; add --yes to apply these repairs")
    else:
        terminal.line("nothing to repair")
    return 0


def _check_uids(
    folder: Path, known: Collection[str], unprepared: Sequence[str], forgotten: Sequence[str]
) -> None:
    for flag, uids in (("--unprepare", unprepared), ("--forget", forgotten)):
        for uid in uids:
            if uid not in known:
                raise InvalidValue(f"{flag} {uid}: no such claim; see dra state inspect {folder}")
    for uid in set(unprepared) & set(forgotten):
        raise InvalidValue(f"claim {uid} has both --unprepare and --forget; use only one of them")


def _wait_until_released(
    inspection: Inspection, folder: Path, claims: Sequence[ClaimFiles]
) -> bool:
    """Waits for the driver, and says which claims keep their devices. Returns whether none does."""
    if node_folders.driver_runs(folder):
        deadline = time.monotonic() + _ANSWER_TIMEOUT
        pending = (
            f"the driver has not finished within {_ANSWER_TIMEOUT:g} s, and goes on; see its "
            f"log, and dra state inspect {folder}"
        )
    else:
        deadline = time.monotonic()
        pending = "the driver is not running; it unprepares the claim when it starts"
    are_released = True
    for claim in claims:
        answer = inspection.wait_for_unprepare(claim.uid, deadline)
        if answer != "":
            terminal.notice(f"{_title(claim)} keeps its devices: {answer or pending}")
            are_released = False
    return are_released


def _clear_taints(folder: Path, devices: Collection[str], *, yes: bool) -> bool:
    """Asks the driver, and says which devices keep their taints. Returns whether none does."""
    from dra_cli.inputs import health_taints

    for device in dict.fromkeys(devices):
        terminal.line(f"device {device}: have the driver clear its taint")
    if not (yes and devices):
        return True
    health_taints.request_clearing(folder, devices)
    if not node_folders.driver_runs(folder):
        reason = "the driver is not running; it handles the request when it starts"
    elif health_taints.wait_for_answer(folder, time.monotonic() + _ANSWER_TIMEOUT):
        reason = "the driver still reports it as unhealthy; see the Node's Event DeviceUnhealthy"
    else:
        reason = (
            f"the driver has not finished a health check within {_ANSWER_TIMEOUT:g} s; it "
            "handles the request after the next one"
        )
    kept = health_taints.tainted(folder).intersection(devices)
    for device in sorted(kept):
        terminal.notice(f"device {device} keeps its taint: {reason}")
    return not kept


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
