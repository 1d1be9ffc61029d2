"""Finds the line number of a field in a YAML or JSON file, for the messages of ``dra lint``."""

from __future__ import annotations

import contextlib
import itertools
import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Final

import yaml

_Loader: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
#: Of a longer document, only the item with the field is parsed again.
_MAX_LENGTH: Final = 2**20
_INDEX: Final = re.compile(r"\[(\d*)\]")
_ITEM: Final = re.compile(r"(?:\.items)?\[(\d+)\]")
#: libyaml refuses the escapes with which JSON writes an emoji.
_SURROGATE: Final = re.compile(r"\\u[dD][89a-fA-F]")
#: Line, column, beginning and end of an item.
_Span = tuple[int, int, int, int]


@dataclass(frozen=True, slots=True)
class Place:
    """The location of a Kubernetes object in a file.

    ``text`` is the YAML document that contains the object. If that document is a List or an array,
    ``path`` names the item, such as ``.items[2]`` or ``[2]``.
    """

    file: str
    text: str
    first_line: int
    path: str = ""
    is_json: bool = False

    def item(self, number: int, of: str = ".items") -> Place:
        path = f"{self.path}{of}[{number}]"
        return Place(self.file, self.text, self.first_line, path, self.is_json)

    def line(self, field: str) -> int:
        """Returns the line number of a field, or of its closest parent if the field is missing."""
        text, first, path = self.text, self.first_line, f"{self.path}.{field}"
        item = _ITEM.match(self.path)
        if len(text) > _MAX_LENGTH and item and (span := _spans(text).of_item(int(item[1]))):
            line, column, begin, end = span
            text, first, path = " " * column + text[begin:end], first + line, path[item.end() :]
        root = _root(text) if len(text) <= _MAX_LENGTH else None
        return first + (_find(root, path, root.start_mark.line)[1] if root else 0)


@lru_cache(maxsize=1)
def _root(text: str) -> yaml.Node | None:
    try:
        return yaml.compose(_SURROGATE.sub(r"\\u00", text), Loader=_Loader)
    except (yaml.YAMLError, RecursionError):
        return None  # JSON that is not YAML, or an item with an alias of another


class _Spans:
    """Locates the items of a List or an array, and parses only as far as the requested one."""

    def __init__(self, text: str) -> None:
        self._known: list[_Span] = []
        self._remaining = _items(text)

    def of_item(self, index: int) -> _Span | None:
        self._known += itertools.islice(self._remaining, max(index + 1 - len(self._known), 0))
        return self._known[index] if index < len(self._known) else None


@lru_cache(maxsize=1)
def _spans(text: str) -> _Spans:
    return _Spans(text)


def _items(text: str) -> Iterator[_Span]:
    depth, wanted, key, start = 0, -1, None, None
    with contextlib.suppress(yaml.YAMLError):
        event: Any
        for event in yaml.parse(_SURROGATE.sub(r"\\u00", text), Loader=_Loader):
            if isinstance(event, yaml.CollectionEndEvent):
                depth -= 1
                if depth < wanted:
                    break
            else:
                start = event.start_mark if depth == wanted else start
                if isinstance(event, yaml.SequenceStartEvent) and (not depth or key == "items"):
                    wanted = depth + 1
                key = getattr(event, "value", None) if depth == 1 else None
                depth += isinstance(event, yaml.CollectionStartEvent)
            if depth == wanted and start:
                yield start.line, start.column, start.index, event.end_mark.index


def _find(node: yaml.Node, path: str, line: int) -> tuple[int, int]:
    """Follows a path such as ``.spec.requests[0]``. Returns the length of its rest, and the line.

    ``[]`` stands for the first item that has the rest. Keys can contain dots and brackets.
    """
    steps: list[tuple[yaml.Node, str, int]] = []
    if isinstance(node, yaml.SequenceNode) and (index := _INDEX.match(path)):
        items = node.value[int(index[1]) : int(index[1]) + 1] if index[1] else node.value
        steps = [(item, path[index.end() :], item.start_mark.line) for item in items]
    elif isinstance(node, yaml.MappingNode):
        for key, value in node.value:
            for written in (f".{key.value}", f"[{key.value}]"):
                if path.startswith(written) and path[len(written) : len(written) + 1] in ".[":
                    steps.append((value, path[len(written) :], key.start_mark.line))
        # Errors have the paths of v1, also for an object of v1beta1.
        steps = steps or [(value, path, line) for key, value in node.value if key.value == "basic"]
        if not steps and path.startswith(".exactly."):
            steps = [(node, path.removeprefix(".exactly"), line)]
    return min((_find(*step) for step in steps), default=(len(path), line))
