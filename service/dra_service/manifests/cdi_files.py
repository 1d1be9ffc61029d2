"""Reads a CDI file as container runtimes do: as YAML, whatever its suffix, into typed fields."""

from __future__ import annotations

import json
import re
import stat
from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final

import yaml

from dra_core import input_limits
from dra_service import limited_files, yaml_checks

#: The fields that hold numbers or booleans. Any other scalar is text, such as the 0 in ``name: 0``.
_NOT_TEXT: Final = frozenset(
    ("major", "minor", "filemode", "uid", "gid", "timeout", "additionalgids")
) | {"enablemonitoring", "enablecmt", "enablembm"}
#: What JSON allows and YAML does not: escapes of surrogates and of the slash, and some raw
#: characters. The pattern also matches a few harmless texts, which then only take the slow path.
_ONLY_JSON: Final = re.compile(r"\\/|\\u[dD][89a-fA-F]|[\x7f-\x84\x86-\x9f\ufffe\uffff]")
_SURROGATE: Final = re.compile(r"[\ud800-\udfff]")
_ESCAPES: Final = {k: v for k, v in yaml.SafeLoader.ESCAPE_REPLACEMENTS.items() if k != "/"}
_NULL: Final = "tag:yaml.org,2002:null"
_TEXT: Final = "tag:yaml.org,2002:str"


def read(path: Path) -> Any:
    """Like :func:`parse`, which it calls unless the file is too large. Also raises OSError."""
    if not stat.S_ISREG(path.stat().st_mode):
        raise ValueError("it is not a regular file")  # reading a pipe would block
    try:
        return parse(limited_files.read(path, input_limits.MAX_CONFIG_SIZE))
    except limited_files.FileTooLarge as error:
        raise ValueError(error.strerror) from error


def parse(content: bytes) -> Any:
    """Returns the file's first document. Raises ValueError if a runtime cannot read it."""
    try:
        return _as_json(content)  # a hundred times faster
    except (ValueError, RecursionError):
        return _as_yaml(content)


def _as_json(content: bytes) -> Any:
    text = content.decode()
    if _ONLY_JSON.search(text):
        raise ValueError("may not be valid YAML")
    return json.loads(text, object_pairs_hook=_json_object, parse_float=str)


def _json_object(pairs: Sequence[tuple[str, Any]]) -> dict[str, Any]:
    _check_unique([key for key, _ in pairs])
    return {key: value if key.lower() in _NOT_TEXT else _as_text(value) for key, value in pairs}


def _as_text(value: Any) -> Any:
    if isinstance(value, list):
        return [_as_text(item) for item in value]
    return json.dumps(value) if isinstance(value, int) else value


def _check_unique(keys: Sequence[str]) -> None:
    for key, count in Counter(keys).items():
        if count > 1:
            raise ValueError(f"an object has the key {key!r} {count} times")


class _Loader(yaml_checks.Limited, yaml.SafeLoader):
    ESCAPE_REPLACEMENTS = _ESCAPES  # type: ignore[misc]

    def compose_mapping_node(self, anchor: dict[Any, yaml.Node]) -> yaml.MappingNode:
        node = super().compose_mapping_node(anchor)
        _check_unique([key.value for key, _ in node.value if isinstance(key, yaml.ScalarNode)])
        return node

    def construct_mapping(self, node: yaml.MappingNode, deep: bool = False) -> dict[Hashable, Any]:
        self.flatten_mapping(node)
        for key, value in node.value:
            if isinstance(key, yaml.ScalarNode) and key.value.lower() not in _NOT_TEXT:
                for scalar in _scalars(value):
                    scalar.tag = _TEXT
        return super().construct_mapping(node, deep)

    def construct_scalar(self, node: yaml.ScalarNode | yaml.MappingNode) -> str:
        text = str(super().construct_scalar(node))
        if _SURROGATE.search(text):
            line = node.start_mark.line + 1
            raise yaml.YAMLError(f"line {line} escapes a surrogate; write the character in UTF-8")
        return text


def _scalars(node: yaml.Node) -> Iterator[yaml.Node]:
    """Yields the node, or its items, as far as they are scalars other than null."""
    for item in node.value if isinstance(node, yaml.SequenceNode) else [node]:
        if isinstance(item, yaml.ScalarNode) and item.tag != _NULL:
            yield item


def _as_yaml(content: bytes) -> Any:
    try:
        return next(yaml.load_all(content, _Loader), None)
    except (yaml.YAMLError, RecursionError) as error:
        raise ValueError(" ".join(str(error).split())) from error
