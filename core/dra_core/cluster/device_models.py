"""Finds the model of a device or a card, for lists of devices and for accounts."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from dra_core.allocation.allocator.devices import PublishedDevice

#: Attributes in which drivers name the model, the best first.
_MODELS: Final = ("productName", "model", "modelName", "product", "accelerator", "pciDevice")


def model_of(published: PublishedDevice) -> str:
    return next(filter(None, (attribute(published, name) for name in _MODELS)), "")


def model_of_card(members: Iterable[PublishedDevice]) -> str:
    """Returns the model of a card's largest device, since partitions can have one of their own."""
    return model_of(max(members, key=_wholeness))


def _wholeness(member: PublishedDevice) -> tuple[int, bool]:
    """A device for passthrough has the product name of the list of PCI IDs, so it comes last."""
    return member.size, not member.traits.passthrough_uuid


def attribute(published: PublishedDevice, name: str) -> str:
    """Returns an attribute in the driver's domain if it is a string, otherwise ""."""
    attributes = published.device.attributes
    value = attributes.get(name) or attributes.get(f"{published.id.driver}/{name}")
    return value if isinstance(value, str) else ""
