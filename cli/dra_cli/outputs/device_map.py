"""Renders the devices of a cluster, grouped by node, as a self-contained HTML page."""

from __future__ import annotations

import base64
import hashlib
import json
from collections.abc import Sequence
from datetime import datetime
from importlib import resources
from string import Template

from dra_cli.outputs.device_lists import to_json
from dra_core.cluster.inventory import ListedDevice
from dra_core.cluster.totals import by_card


def page(devices: Sequence[ListedDevice], notices: Sequence[str], now: datetime) -> str:
    """Returns an HTML page that shows the devices."""
    template = resources.files(__package__).joinpath("device_map.html").read_text("utf-8")
    script = template.rpartition("<script>")[2].partition("</script>")[0]
    digest = base64.b64encode(hashlib.sha256(script.encode()).digest()).decode()
    content = to_json(devices, notices) | {"cards": _cards_with_parts(devices)}
    # Without "<" the data can neither end its element nor begin a comment.
    data = json.dumps(content, separators=(",", ":")).replace("<", "\\u003c")
    values = {"HASH": f"sha256-{digest}", "TIME": f"{now:%Y-%m-%d %H:%M} UTC", "DATA": data}
    return Template(template).safe_substitute(values)


def _cards_with_parts(devices: Sequence[ListedDevice]) -> list[list[int]]:
    """Returns, for each card with several devices, their indexes in ``devices``, largest first."""
    # Key by object identity, because an invalid pool can have two devices of one name.
    positions = {id(item): position for position, item in enumerate(devices)}
    cards = []
    for parts in by_card(devices):
        if len(parts) > 1:
            parts.sort(key=lambda part: part.published.size, reverse=True)
            cards.append([positions[id(part)] for part in parts])
    return cards
