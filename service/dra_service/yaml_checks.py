"""What the readers of YAML files have in common: limits, and the messages for usual mistakes."""

from __future__ import annotations

import functools
import re
from typing import Any, Final

import yaml

from dra_core import input_limits, passwords

#: What a copy from a web page or a chat brings along, and looks like YAML.
_PASTE_MISTAKES: Final = {
    r"^```": "is a code fence of Markdown; remove it",
    r"^ *\t": "is indented with a tab; use spaces",
    r"^[ -]*\xa0|:\xa0": "has a no-break space (U+00A0); use ordinary spaces",
}
_MERGE: Final = "tag:yaml.org,2002:merge"


class Refusal(yaml.YAMLError):
    """The text quotes no value of the file. PyYAML's own errors do, and it may be a password."""


class Limited(yaml.constructor.SafeConstructor):
    """Refuses a document that exceeds the limits of input, and a value such as ``!!bool a``.

    It goes before a safe loader among the bases of a class.
    """

    @functools.cached_property
    def _aliased(self) -> input_limits.Aliased:
        return input_limits.Aliased()

    def construct_document(self, node: yaml.Node) -> Any:
        if reason := input_limits.excess_of_node(node, self._aliased):
            raise Refusal(reason)
        return super().construct_document(node)

    def construct_object(self, node: yaml.Node, deep: bool = False) -> Any:
        try:
            return super().construct_object(node, deep)
        except (AttributeError, LookupError, TypeError, ValueError):
            raise tag_refusal(node) from None


class StrictLoader(Limited, yaml.SafeLoader):
    """Also refuses a repeated key. A key may override one that ``<<`` has merged."""

    def compose_mapping_node(self, anchor: dict[Any, yaml.Node]) -> yaml.MappingNode:
        node = super().compose_mapping_node(anchor)
        lines: dict[str, int] = {}
        for key, _ in node.value:
            if isinstance(key, yaml.ScalarNode) and key.tag != _MERGE:
                line = key.start_mark.line + 1
                if key.value in lines:
                    raise Refusal(
                        f"key {passwords.hide_after_key(key.value)!r} in line {line} repeats that "
                        f"in line {lines[key.value]}; merge the two, or remove one"
                    )
                lines[key.value] = line
        return node


def tag_refusal(node: yaml.Node) -> Refusal:
    line = node.start_mark.line + 1
    return Refusal(f"the value in line {line} does not fit its tag; remove the tag, or use quotes")


def paste_hint(text: str, first_line: int = 1) -> str:
    """Returns the end of a message about invalid YAML: what pasting has brought along, or ""."""
    for pattern, hint in _PASTE_MISTAKES.items():
        if found := re.search(pattern, text, re.MULTILINE):
            line = first_line + text.count("\n", 0, found.start())
            return f"; line {line} {hint}"
    return ""
