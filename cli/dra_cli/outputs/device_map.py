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


def page(found: Sequence[ListedDevice], notices: Sequence[str], now: datetime) -> str:
    """Returns an HTML page that shows the devices."""
    template = resources.files(__package__).joinpath("device_map.html").read_text("utf-8")
    script = template.rpartition("<script>")[2].partition("</script>")[0]
    digest = base64.b64encode(hashlib.sha256(script.encode()).digest()).decode()
    # Without "<" the data can neither end its element nor begin a comment.
    data = json.dumps(to_json(found, notices), separators=(",", ":")).replace("<", "\\u003c")
    values = {"HASH": f"sha256-{digest}", "TIME": f"{now:%Y-%m-%d %H:%M} UTC", "DATA": data}
    return Template(template).safe_substitute(values)
