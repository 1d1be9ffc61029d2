"""Names injected sidecars, which keep a repair pod running after its own work is done."""

from __future__ import annotations

import re
from typing import Final

from dra_core.errors import listed
from dra_core.repair import repair_pods
from dra_core.wire import JSON
from dra_core.wire.pods import status_of

#: Matches the remark that :func:`note_for` returns.
_NOTE: Final = re.compile(r" \(the injected container [^()]*\)")
#: The exit codes of a container that the kubelet has stopped with SIGKILL or SIGTERM.
_STOPPED: Final = (137, 143)


def note_for(pod: JSON) -> str:
    """Returns a remark on the injected containers once all others have exited, or else ""."""
    from_template = {container["name"] for container in repair_pods.own_containers(pod)}
    names = {container["name"] for container in pod["spec"].get("containers") or ()}
    injected = names - from_template
    if not from_template or not injected:
        return ""
    if not _exited_containers(pod).issuperset(names - injected):
        return ""
    return (
        f" (the injected container {listed(sorted(injected))} can keep it from ending; "
        "turn off injection for the repair namespace)"
    )


def note_in(message: str) -> str:
    """Returns that remark from an earlier status message, for a pod that is gone by now."""
    match = _NOTE.search(message)
    return match[0] if match else ""


def _exited_containers(pod: JSON) -> set[str]:
    """Returns the names of the containers that have ended without being stopped."""
    names = set()
    for status in status_of(pod).get("containerStatuses") or ():
        terminated = status.get("state", {}).get("terminated")
        if terminated and terminated.get("exitCode") not in _STOPPED:
            names.add(status.get("name"))
    return names
