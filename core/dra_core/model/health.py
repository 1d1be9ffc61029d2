"""The health of a device, as a driver reports it to the kubelet."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final, Literal

from dra_core.errors import InvalidValue

HEALTHY: Final = "Healthy"
UNHEALTHY: Final = "Unhealthy"
UNKNOWN: Final = "Unknown"
#: From the weakest to the strongest.
EFFECTS: Final = ("None", "NoSchedule", "NoExecute")
_TAINT_VALUE: Final = re.compile(r"([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?")


@dataclass(frozen=True, slots=True)
class Health:
    """The health of a device. ``state`` and ``message`` appear in the status of its pods.

    An unhealthy device with an ``effect`` gets the taint ``<driver>/unhealthy``, until it has been
    healthy for a while. ``value`` is the value of that taint: a code for the fault, such as
    ``xid-79``, by which a DeviceRepairPolicy can select. Raises InvalidValue.
    """

    state: Literal["Healthy", "Unhealthy", "Unknown"]
    message: str = ""
    effect: Literal["None", "NoSchedule", "NoExecute"] | None = None
    value: str = ""

    def __post_init__(self) -> None:
        if self.state not in (HEALTHY, UNHEALTHY, UNKNOWN):
            raise InvalidValue(
                f"health {self.state!r} is not valid; use 'Healthy', 'Unhealthy' or 'Unknown'"
            )
        if self.effect is not None and self.effect not in EFFECTS:
            raise InvalidValue(
                f"effect {self.effect!r} is not valid; use 'NoSchedule', 'NoExecute' or 'None'"
            )
        if not _TAINT_VALUE.fullmatch(self.value):
            raise InvalidValue(
                f"taint value {self.value!r} is not valid; use at most 63 letters, digits, '-', "
                "'_' and '.', with a letter or digit at both ends"
            )
