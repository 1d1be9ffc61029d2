"""A build hook of hatchling: puts the files that ``dra manifests`` writes into the wheel.

pyproject.toml lists them. An editable installation reads them from its checkout. The image is built
without this hook, so that a change of a manifest does not make a new image.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class ShippedFiles(BuildHookInterface[Any]):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if version == "editable":
            return
        root = Path(self.root)
        for pattern in self.config["files"]:
            # Without a match, hatchling reports the missing file.
            for path in sorted(root.glob(pattern)) or [root / pattern]:
                name = path.relative_to(root).as_posix()
                build_data["force_include"][name] = f"dra_cli/outputs/shipped/{name}"
