"""A build hook of hatchling: puts the files that ``dra manifests`` writes into the wheel.

pyproject.toml lists them. An editable installation reads them from its checkout. The image is built
without this hook, so that a change of a manifest does not make a new image.
"""

from __future__ import annotations

from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class ShippedFiles(BuildHookInterface[Any]):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if version == "editable":
            return
        for name in self.config["files"]:
            build_data["force_include"][name] = f"dra_cli/outputs/shipped/{name}"
