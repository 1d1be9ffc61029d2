"""Asks before ``dra drain`` or ``dra repair start`` loses work.

A *loss* needs consent: an answer on a terminal, or else ``--yes``. A *remark* is worth a question
only on a terminal.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING

import click

from dra_cli import terminal
from dra_cli.commands.drain import drained_pods, setup
from dra_core.model.devices import DeviceId

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient


def may_drain(client: ApiClient, devices: Collection[DeviceId], *, has_deadline: bool) -> bool:
    """Returns whether to go ahead with evicting the pods of the devices. Raises ApiError."""
    if not devices:
        return True
    of_size = setup.is_interactive()
    risks = drained_pods.risks(client, devices, of_size=of_size, has_deadline=has_deadline)
    return is_confirmed("Drain the devices?", risks, ())


def is_confirmed(
    question: str, losses: Sequence[str], remarks: Sequence[str], *, yes: bool = False
) -> bool:
    """Prints the remarks and losses, and returns whether to go ahead. ``yes`` is ``--yes``."""
    for text in (*remarks, *losses):
        terminal.notice(text)
    if yes or not (losses or remarks):
        return True
    if setup.is_interactive():
        if click.confirm(question, err=True):
            return True
        terminal.notice("nothing was changed")
        return False
    if losses:
        terminal.notice("nothing was changed; to go ahead, add --yes")
    return not losses
