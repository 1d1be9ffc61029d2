"""Reads YAML without two of its traps: USB IDs that become numbers, and keys that hide others."""

from __future__ import annotations

import re
from collections.abc import Hashable
from typing import Any

import yaml

from dra_driver import api


class _Loader(yaml.SafeLoader):
    def number_or_text(self, node: yaml.ScalarNode) -> int | str:
        """Keeps 0403 as text, instead of reading it as octal."""
        return int(node.value) if re.fullmatch("0|[1-9][0-9]{0,17}", node.value) else node.value

    def compose_mapping_node(self, anchor: dict[Any, yaml.Node]) -> yaml.MappingNode:
        node = super().compose_mapping_node(anchor)
        lines: dict[Hashable, int] = {}
        for key, _ in node.value:
            if isinstance(key, yaml.ScalarNode) and key.value != "<<":
                line = key.start_mark.line + 1
                if key.value in lines:
                    raise api.InvalidValue(
                        f"key {key.value!r} in line {line} repeats that in line "
                        f"{lines[key.value]}; merge the two, or remove one"
                    )
                lines[key.value] = line
        return node


for _tag in ("int", "float", "timestamp"):
    _Loader.add_constructor(f"tag:yaml.org,2002:{_tag}", _Loader.number_or_text)


def load_all(text: str) -> list[Any]:
    """Returns the documents that are not empty. Raises InvalidValue."""
    try:
        return [document for document in yaml.load_all(text, _Loader) if document is not None]
    except (yaml.YAMLError, RecursionError) as error:
        place = " ".join(str(error).split())
        raise api.InvalidValue(f"the file is not valid YAML: {place}") from error


def load(text: str) -> Any:
    """Returns the only document, or None. Raises InvalidValue."""
    first, *others = load_all(text) or [None]
    if others:
        raise api.InvalidValue("the file has several YAML documents; merge them into one")
    return first
