"""Loads attachers from the entry points in the group ``dragoman.attachers``."""

from __future__ import annotations

from collections.abc import Mapping
from importlib.metadata import entry_points
from typing import Final, cast

from dra_core.errors import InvalidValue
from dra_core.model.field_types import check_tuple
from dra_core.names import DriverName
from dra_operator import deprecated
from dra_operator.api import Attacher, AttacherFactory, Context
from dra_operator.attaching.time_limit import TimeLimitedAttacher
from dra_service.process import vendor_code

GROUP: Final = "dragoman.attachers"


def load(
    selected: Mapping[str, str], options: Mapping[str, Mapping[str, str]]
) -> dict[DriverName, Attacher]:
    """Create the attacher that ``selected`` names for each driver. Raises InvalidValue."""
    for driver in options:
        if driver not in selected:
            raise InvalidValue(
                f"--attacher-option for driver {driver!r} also needs --attacher {driver}=NAME"
            )
    return {
        DriverName(driver): TimeLimitedAttacher(_create(driver, name, options.get(driver, {})))
        for driver, name in selected.items()
    }


def _create(driver: str, name: str, options: Mapping[str, str]) -> Attacher:
    found = {entry.name: entry for entry in entry_points(group=GROUP)}
    if name not in found:
        known = ", ".join(sorted(found)) or "none"
        raise InvalidValue(f"--attacher {driver}={name}: unknown attacher; installed: {known}")
    try:
        factory = cast("AttacherFactory", found[name].load())
    except Exception as error:  # importing a vendor's package can raise anything
        raise InvalidValue(
            f"--attacher {driver}={name}: cannot load {found[name].value}: {error}"
        ) from error
    attacher = cast(
        "Attacher", deprecated.adapted(factory(Context(driver, dict(options))), Attacher)
    )
    owner = f"attacher {name!r}"
    vendor_code.check_methods(owner, attacher, ("attach", "verify", "detach", "list_attachments"))
    check_tuple(f"EXTERNAL_CONDITIONS of {owner}", attacher.EXTERNAL_CONDITIONS or ())
    return attacher
