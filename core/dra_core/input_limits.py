"""The limits on YAML and JSON that users give to the commands and to the driver."""

from __future__ import annotations

import gc
from typing import Any, Final

from dra_core.errors import InvalidValue

#: Bytes of a file; levels and values of a document; and the values that
#: aliases add to it, with which a few lines could cost as much as a large cluster.
MAX_SIZE: Final = 512 * 2**20
MAX_DEPTH: Final = 100
MAX_VALUES: Final = 50_000_000
MAX_ALIASED: Final = 4_000_000
#: By how many the values of a document may outnumber its keys. In Kubernetes objects nearly each
#: value has a key, whereas ``[],`` takes twenty times its size in memory.
MAX_UNNAMED: Final = 2_000_000
_NESTED: Final = (dict, list)


def excess_size(size: int) -> str:
    """Returns an error message if a file of ``size`` bytes is too large, else ""."""
    return f"the file is larger than {MAX_SIZE // 2**20} MiB; split it" if size > MAX_SIZE else ""


def evident_excess(text: str) -> str:
    """Returns an error message if its punctuation shows that a document is too large, else ""."""
    if len(text) <= 2 * min(MAX_VALUES, MAX_UNNAMED):
        return ""
    items = max(text.count(","), text.count("- "))
    keys = text.count(":")
    if max(items, keys) >= MAX_VALUES:
        return f"the document has more than {MAX_VALUES} values; split it"
    if items - keys > MAX_UNNAMED:
        return f"the document has more than {MAX_UNNAMED} values without a key; split it"
    return ""


def _is_within(tree: object) -> bool:
    """Checks a document without aliases, level by level."""
    level, count = [tree], 1
    for _ in range(MAX_DEPTH):
        level = gc.get_referents(*level)  # the values of all lists and dicts, without a loop
        count += len(level)
        if not level:
            break
    return count <= MAX_VALUES and not any(isinstance(value, _NESTED) for value in level)


def excess(data: object, *, has_aliases: bool) -> str:
    """Returns an error message if a parsed document is too large or too deeply nested, else ""."""
    if not has_aliases and _is_within(data):
        return ""
    #: The values and levels of each collection.
    measures: dict[int, tuple[int, int]] = {}
    written = 1

    def measure(value: Any, depth: int) -> tuple[int, int]:
        nonlocal written
        known = measures.get(id(value))
        if known is None and depth <= MAX_DEPTH:
            measures[id(value)] = 0, 0
            written += len(value)
            size, levels = 1 + len(value), 0
            for part in value.values() if isinstance(value, dict) else value:
                if isinstance(part, _NESTED):
                    inner, below = measure(part, depth + 1)
                    size, levels = size + inner - 1, max(levels, below)
            known = measures[id(value)] = size, levels + 1
        if known is None or depth + known[1] - 1 > MAX_DEPTH:
            raise InvalidValue(f"the document is nested deeper than {MAX_DEPTH} levels")
        if not known[0]:
            raise InvalidValue("the document contains a recursive YAML alias")
        return known

    try:
        size = measure(data, 1)[0] if isinstance(data, _NESTED) else 1
    except InvalidValue as error:
        return str(error)
    if size - written > MAX_ALIASED:
        most = f"more than {MAX_ALIASED} additional values"
        return f"the document has {most} after expanding YAML aliases"
    return f"the document has more than {MAX_VALUES} values; split it" if size > MAX_VALUES else ""


def excess_of_node(root: Any) -> str:
    """Returns an error message if the document with this PyYAML node is too large, else "".

    Call it before constructing the values, because merging with ``<<`` already expands aliases.
    """
    return excess(_outline(root, {}), has_aliases=True)


def _outline(node: Any, seen: dict[Any, list[object]]) -> list[object] | None:
    """Returns a list for each collection, and the same list for each of its aliases."""
    if node.id == "scalar":
        return None
    if node not in seen:
        seen[node] = []
        children = node.value
        if node.id == "mapping":
            children = [child for pair in node.value for child in pair]
        seen[node].extend(_outline(child, seen) for child in children)
    return seen[node]
