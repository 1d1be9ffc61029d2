"""Checks the opaque parameters of drivers whose :class:`Shape` is known."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from dra_cli.lint.objects import devices_of
from dra_core.claims.configuration import read
from dra_core.claims.parameter_shapes import Shape
from dra_core.model.claims import Claim, ClaimTemplate
from dra_core.model.requests import DeviceClass
from dra_core.wire import AnyObject, opaque_data


def problems(item: AnyObject, shapes: Mapping[str, Shape]) -> Iterator[tuple[str, str]]:
    """Yields the field and the error of each wrong configuration. ``shapes`` are by driver."""
    if isinstance(item, DeviceClass):
        path = "spec"
        configs = item.spec.config
    elif isinstance(item, Claim | ClaimTemplate):
        _, path, spec = devices_of(item)
        configs = spec.config
    else:
        return
    for index, config in enumerate(configs):
        opaque = config.opaque
        if opaque is None or opaque.driver not in shapes:
            continue
        if opaque_data.is_omitted(opaque.parameters):
            continue
        try:
            read(shapes[opaque.driver], opaque.parameters)
        except Exception as error:  # noqa: BLE001 - __post_init__ is the vendor's code
            field = f"{path}.config[{index}].opaque.parameters"
            yield field, f"driver {opaque.driver} refuses them: {error}"
