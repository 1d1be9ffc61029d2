"""Finds the line number of a field in a YAML or JSON file, for the messages of ``dra lint``."""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Final

import yaml

_Loader: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
#: In longer documents, all fields have the line at which the document begins.
_MAX_LENGTH: Final = 2**20
#: ``spec``, ``[0]`` and ``[gpu.example.com/model]`` in the path of a field.
_PART: Final = re.compile(r"\[([^\]]*)\]|([^.\[\]]+)")


@dataclass(frozen=True, slots=True)
class Place:
    """The location of a Kubernetes object in a file.

    ``text`` is the YAML document that contains the object. If that document is a List, ``path``
    names the item, such as ``.items[2]``.
    """

    file: str
    text: str
    first_line: int
    path: str = ""

    def item(self, number: int) -> Place:
        return Place(self.file, self.text, self.first_line, f"{self.path}.items[{number}]")

    def line(self, field: str) -> int:
        """Returns the line number of a field, or of its closest parent if the field is missing."""
        node = _root(self.text) if len(self.text) <= _MAX_LENGTH else None
        line = node.start_mark.line if node else 0
        for match in _PART.finditer(f"{self.path}.{field}"):
            found = _child(node, match[1] if match[2] is None else match[2])
            if found is None:
                break
            line, node = found
        return self.first_line + line


@lru_cache(maxsize=1)
def _root(text: str) -> yaml.Node | None:
    try:
        return yaml.compose(text, Loader=_Loader)
    except (yaml.YAMLError, RecursionError):
        return None  # JSON that is not YAML, or several JSON objects


def _child(node: yaml.Node | None, key: str) -> tuple[int, yaml.Node] | None:
    if isinstance(node, yaml.SequenceNode) and key.isdecimal() and int(key) < len(node.value):
        found = node.value[int(key)]
        return found.start_mark.line, found
    if isinstance(node, yaml.MappingNode):
        for name, value in node.value:
            if name.value == key:
                return name.start_mark.line, value
    return None
