"""Compares and merges objects field by field, for server-side apply.

A field is identified by its path, a tuple of names as in ``metadata.managedFields``: ``f:NAME`` for
a field of an object, ``k:KEYS`` for a list item with these keys, ``v:VALUE`` for an item of a list
with ``listType=set``. A field manager can own an object without owning the fields in it.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from typing import Any, Final

from dra_sandbox.apiserver.schema import JSON, Schema

from .errors import Unmergeable, dotted

Path = tuple[str, ...]
Fields = set[Path]


class _Absent:
    def __bool__(self) -> bool:
        return False


#: A missing value, which differs from null.
ABSENT: Final = _Absent()


class Comparison:
    """Finds the differences between the objects ``old`` and ``new``.

    The attribute ``changed`` lists added and modified fields, and ``removed`` lists deleted fields.
    If ``stored`` is true, an empty list or map counts as equal to a missing one, as in etcd.
    """

    def __init__(self, schema: Schema, old: Any, new: Any, *, stored: bool) -> None:
        self.changed: Fields = set()
        self.removed: Fields = set()
        self._stored = stored
        self._compare(schema, old, new, ())

    def _compare(self, schema: Schema, old: Any, new: Any, path: Path) -> None:
        if old is new or old == new:
            return
        if not is_leaf(schema, old, new):
            before, after = self._elements(schema, old), self._elements(schema, new)
            for name in before | after:
                self._compare_items(element_schema(schema, name), before.get(name, []),
                                    after.get(name, []), (*path, name))  # fmt: skip
            if old is not ABSENT and new is not ABSENT:
                return
        (self.removed if new is ABSENT else self.changed).add(path)

    def _elements(self, schema: Schema, value: Any) -> dict[str, list[Any]]:
        found = elements(schema, value)
        if not self._stored or schema.type != "object":
            return found
        fields = schema.fields
        return {k: items for k, items in found.items() if items[0] or not fields[k[2:]].omits_empty}

    def _compare_items(self, schema: Schema, old: list[Any], new: list[Any], path: Path) -> None:
        if len(old) > 1 and len(new) > 1:
            self.changed.update({path} if old != new else ())
        elif len(new) > 1:
            if old:
                self._compare(schema, old[0], ABSENT, path)
            self.changed.add(path)
        elif len(old) > 1:
            if new:
                self._compare(schema, ABSENT, new[0], path)
            self.removed.add(path)
        else:
            self._compare(schema, old[0] if old else ABSENT, new[0] if new else ABSENT, path)


def named(schema: Schema, value: Any, path: Path = (), *, strict: bool = False) -> Fields:
    """Returns the paths of all fields in an object.

    Raises Unmergeable for an unknown field. With ``strict``, duplicate list items raise it too.
    """
    if schema.structure == "atomic":
        return {path}
    found: Fields = set()
    for name, items in elements(schema, value).items():
        inner = (*path, name)
        if len(items) > 1 and strict:
            raise Unmergeable(f"{dotted(inner)}: the list has this item more than once")
        if len(items) == 1:
            found |= named(element_schema(schema, name), items[0], inner, strict=strict)
        if schema.type != "object" or items[0] is None or items[0] == {}:
            found.add(inner)
    return found


def is_leaf(schema: Schema, old: Any, new: Any) -> bool:
    """Whether server-side apply replaces the whole value instead of merging its fields."""
    return schema.structure == "atomic" or not (old or new)


def elements(schema: Schema, value: Any) -> dict[str, list[Any]]:
    """Returns the fields or list items of ``value``, by their names in ``managedFields``.

    For example, ``f:spec`` is such a name. Duplicate list items are grouped under one name.
    """
    if not value:
        return {}
    if schema.structure == "fields":
        return {f"f:{key}": [item] for key, item in value.items()}
    found: dict[str, list[Any]] = {}
    for item in value:
        found.setdefault(element(schema, item), []).append(item)
    return found


def element(schema: Schema, item: Any) -> str:
    """Returns the name of a list item in ``managedFields``, such as ``k:{"name":"a"}``.

    Raises Unmergeable if the item has none of the fields that identify it, such as ``name``.
    """
    if schema.structure == "set":
        return f"v:{_text(item)}"
    if not isinstance(item, dict):
        raise Unmergeable(f"list item {item!r:.80} must be an object")
    fields = schema.items.fields
    keys = {key: item.get(key, fields[key].default) for key in sorted(schema.keys)}
    found = {key: value for key, value in keys.items() if key in item or value is not None}
    if not found:
        raise Unmergeable(
            f"list item {item!r:.80} has no identifying field ({', '.join(schema.keys)})"
        )
    return f"k:{_text(found)}"


def element_schema(schema: Schema, name: str) -> Schema:
    child = schema.child(name[2:]) if name[0] == "f" else schema.items
    if child is None:
        raise Unmergeable(f".{name[2:]}: field not declared in schema")
    return child


def with_parents(schema: Schema, fields: Fields) -> Fields:
    found = set(fields)
    for path in fields:
        at = schema
        for depth, name in enumerate(path[:-1], 1):
            child = at.child(name[2:]) if name[0] == "f" else at.items
            if child is None:  # the field is of another API version
                break
            if at.type == "object":
                found.add(path[:depth])
            at = child
    return found


def encode(fields: Iterable[Path]) -> JSON:
    """Convert field paths to the JSON format of ``fieldsV1`` in ``managedFields``."""
    tree: JSON = {}
    for path in sorted(fields):
        at = tree
        for name in path:
            at = at.setdefault(name, {})
        at["."] = {}
    return _without_dots(tree)


def _without_dots(tree: JSON) -> JSON:
    return {
        key: {} if inner.keys() == {"."} else _without_dots(inner) for key, inner in tree.items()
    }


def decode(tree: JSON, path: Path = ()) -> Iterator[Path]:
    """Convert ``fieldsV1``, the tree of fields in a ``managedFields`` entry, to field paths."""
    for name, inner in tree.items():
        if name == ".":
            yield path
            continue
        if not inner:
            yield (*path, name)
        yield from decode(inner, (*path, name))


def _text(value: Any) -> str:
    text = json.dumps(value, separators=(",", ":"), ensure_ascii=False)
    return text.replace("&", "\\u0026").replace("<", "\\u003c").replace(">", "\\u003e")


def merged(schema: Schema, live: Any, config: Any) -> Any:
    """Returns the stored value ``live`` with ``config`` merged into it by server-side apply."""
    if is_leaf(schema, live, config):
        return live if config is ABSENT else config
    if schema.structure != "fields":
        return _merged_list(schema, live or [], config or [])
    live, config = live or {}, config or {}
    return {
        key: merged(
            element_schema(schema, f"f:{key}"), live.get(key, ABSENT), config.get(key, ABSENT)
        )
        for key in live | config
    }


def _merged_list(schema: Schema, live: list[Any], config: list[Any]) -> list[Any]:
    applied = {element(schema, item): item for item in config}
    before = [(element(schema, item), item) for item in live]
    current = dict(before)
    shared = [name for name in applied if name in current]
    names, place = list(applied), 0
    found = []
    for name, item in [*before, (None, None)]:
        if name is not None and name not in applied:
            found.append(item)
        elif name is None or (shared and name == shared[0]):
            end = len(names) if name is None else names.index(name) + 1
            found += [merged(schema.items, current.get(n, ABSENT), applied[n])
                      for n in names[place:end]]  # fmt: skip
            place, shared = end, shared[1:]
    return found


def without(schema: Schema, value: Any, dead: Fields, path: Path = ()) -> Any:
    if schema.structure == "atomic" or not value:
        return value
    left: Any
    if schema.structure == "fields":
        left = {
            key: without(element_schema(schema, f"f:{key}"), item, dead, inner)
            for key, item in value.items()
            if (inner := (*path, f"f:{key}")) not in dead
        }
    else:
        left = [
            without(schema.items, item, dead, inner)
            for item in value
            if (inner := (*path, element(schema, item))) not in dead
        ]
    return left or None
