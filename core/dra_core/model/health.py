"""The health of a device, as a driver reports it to the kubelet, and that in a pod's status."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final, Literal

from dra_core.errors import InvalidValue
from dra_core.model.claims import AllocationResult
from dra_core.model.devices import DeviceId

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
        # Libraries give codes as numbers. An error here would leave the failed device in service.
        code: object = self.value
        object.__setattr__(self, "value", "" if code is None else str(code))
        if not _TAINT_VALUE.fullmatch(self.value):
            raise InvalidValue(
                f"taint value {self.value!r} is not valid; use at most 63 letters, digits, '-', "
                "'_' and '.', with a letter or digit at both ends"
            )


@dataclass(frozen=True, slots=True)
class UnhealthyResource:
    """An item of ``allocatedResourcesStatus`` in a pod that is Unhealthy.

    ``claim`` is the name of a ResourceClaim; ``request`` is "" for all its requests.
    """

    claim: str
    request: str
    resource_id: str
    message: str

    def candidates(self, results: Iterable[AllocationResult]) -> list[DeviceId]:
        """Returns the devices of the claim that this can be about. Only one of them is.

        The kubelet names a device by its first CDI device, which the driver can name as it likes,
        and by driver, pool and device only if it has none.
        """
        request = self.request.partition("/")[0]
        devices = sorted({r.device_id for r in results if request in ("", r.main_request)})
        if exact := [device for device in devices if str(device) == self.resource_id]:
            return exact
        kind, _, name = self.resource_id.partition("=")
        devices = [d for d in devices if kind.split("/")[0].endswith(d.driver)] or devices
        named = [d for d in devices if re.search(f"(^|[-_.:]){re.escape(d.device)}$", name)]
        longest = max((len(d.device) for d in named), default=0)
        return [d for d in named if len(d.device) == longest] or devices
