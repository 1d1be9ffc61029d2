"""Warns if the operator's clock differs from that of the API server.

Tolerations and attach deadlines count from times that the control plane has written.
"""

from __future__ import annotations

from typing import Final

import structlog

from dra_operator.manager import Manager, When

_log = structlog.get_logger(__name__)

#: The accepted clock skew in seconds, as in ``dra doctor``. A slow response also looks like skew.
_TOLERANCE: Final = 30.0
#: Seconds between checks, and between warnings.
_PERIOD: Final = 5.0
_REPEAT: Final = 3600.0
_AHEAD: Final = "tolerations end early, and attachments time out early, which taints their devices"
_BEHIND: Final = "pods are evicted late"


def setup(manager: Manager) -> None:
    def check() -> float:
        on_server = manager.api.server_time()
        if on_server is None:
            return 1.0
        ahead = (manager.clock.now() - on_server).total_seconds()
        if abs(ahead) <= _TOLERANCE:
            return _PERIOD
        _log.warning(
            "clock differs from that of the API server",
            seconds_ahead=round(ahead),
            limit_seconds=_TOLERANCE,
            effect=_AHEAD if ahead > 0 else _BEHIND,
            hint="synchronize the clock of the operator's node: timedatectl set-ntp true",
        )
        return _REPEAT

    manager.add("clock", check, When.ALWAYS)
