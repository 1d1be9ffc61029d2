"""Applies strategic merge patches."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from dra_sandbox.apiserver.openapi import Kind, Types
from dra_sandbox.apiserver.schema import JSON, Schema

from .errors import InvalidPatch, Unmergeable

_DIRECTIVE: Final = "$patch"
_RETAIN: Final = "$retainKeys"
_DELETE: Final = "$deleteFromPrimitiveList/"
_ORDER: Final = "$setElementOrder/"
_UNKNOWN: Final = Schema({"type": "any"}, lambda _: {})


def strategic_merge(types: Types, gvk: Kind, current: JSON, patch: Any) -> JSON:
    """Apply a strategic merge patch. Raises InvalidPatch."""
    if not isinstance(patch, dict):
        raise InvalidPatch(f"a strategic merge patch must be a JSON object, not {patch!r:.80}")
    return _merge_object(types.schema(gvk), current, patch)


def _merge_object(schema: Schema, current: JSON, patch: JSON) -> JSON:
    directive = patch.get(_DIRECTIVE)
    if directive == "replace":
        return {key: value for key, value in patch.items() if key != _DIRECTIVE}
    if directive == "delete":
        return {}
    if directive is not None:
        raise Unmergeable(f"{_DIRECTIVE} must be replace or delete, not {directive!r}")
    merged = _retained(current, patch)
    values = {key: value for key, value in patch.items() if not key.startswith("$")}
    for key, order in _directives(patch, _ORDER):
        _merge_ordered(schema.child(key) or _UNKNOWN, merged, key, values.pop(key, None), order)
    for key, deleted in _directives(patch, _DELETE):
        if key in merged:
            merged[key] = [item for item in merged[key] if item not in deleted]
    for key, value in values.items():
        if value is None:
            merged.pop(key, None)
            continue
        if key not in merged and _is_directive(value):
            continue
        merged[key] = _merge_value(schema.child(key) or _UNKNOWN, merged.get(key), value)
    return merged


def _directives(patch: JSON, prefix: str) -> list[tuple[str, list[Any]]]:
    found = [(key.removeprefix(prefix), value) for key, value in patch.items()
             if key.startswith(prefix)]  # fmt: skip
    for key, value in found:
        if not isinstance(value, list):
            raise Unmergeable(f"{prefix}{key}: {value!r:.80} is not a list")
    return found


def _retained(current: JSON, patch: JSON) -> JSON:
    if _RETAIN not in patch:
        return dict(current)
    retained = patch[_RETAIN]
    named = {key for key, value in patch.items() if value is not None and not key.startswith("$")}
    if not isinstance(retained, list) or not named.issubset(retained):
        raise InvalidPatch(
            f"{_RETAIN} must list all fields that the patch sets; got {retained!r:.200}"
        )
    return {key: value for key, value in current.items() if key in retained}


def _merge_value(schema: Schema, current: Any, value: Any) -> Any:
    if isinstance(value, dict) and isinstance(current, dict) and schema.patch != "replace":
        return _merge_object(schema, current, value)
    if isinstance(value, list) and isinstance(current, list) and schema.patch == "merge":
        return _merge_list(schema, current, value)
    return _without_directives(value)


def _merge_ordered(
    schema: Schema, merged: JSON, key: str, patch: list[Any] | None, order: list[Any]
) -> None:
    identity = _identity(schema)
    current = merged.get(key)
    if patch:
        wanted = [identity(item) for item in order]
        kept = [identity(item) for item in patch if not _is_directive(item)]
        if order and [name for name in wanted if name in kept] != kept:
            raise InvalidPatch(
                f"the patch has items in the order {kept}, but its {_ORDER}{key} lists {wanted}"
            )
    items = current if patch is None else _merge_value(schema, current, patch)
    if items is None:
        return
    merged[key] = _ordered(items, order, current or [], identity)


def _merge_list(schema: Schema, current: list[Any], patch: list[Any]) -> list[Any]:
    identity = _identity(schema)
    if not schema.merge_key:
        both = list(dict.fromkeys([*current, *patch]))
        return _ordered(both, patch, current, identity)
    left, merged = _without_deleted(schema, current, patch)
    for item in merged:
        place = next((i for i, old in enumerate(left) if identity(old) == identity(item)), None)
        if place is None:
            left.append(_without_directives(item))
        else:
            left[place] = _merge_object(schema.items, left[place], item)
    return _ordered(left, merged, current, identity)


def _without_deleted(
    schema: Schema, current: list[Any], patch: list[Any]
) -> tuple[list[Any], list[Any]]:
    identity = _identity(schema)
    left, merged, replace = list(current), [], False
    for item in patch:
        if not isinstance(item, dict):
            raise Unmergeable(f"list item {item!r:.80} must be an object")
        directive = item.get(_DIRECTIVE)
        if directive == "delete":
            left = [old for old in left if identity(old) != identity(item)]
        elif directive == "replace":
            replace = True
        elif directive is None:
            identity(item)
            merged.append(item)
        else:
            raise Unmergeable(f"{_DIRECTIVE} must be replace or delete, not {directive!r}")
    return ([], merged) if replace else (left, merged)


def _identity(schema: Schema) -> Callable[[Any], Any]:
    key = schema.merge_key

    def identity(item: Any) -> Any:
        if key is None or not isinstance(item, dict):
            return item
        if key not in item:
            raise Unmergeable(f"list item {item!r:.80} needs the merge key {key!r}")
        return item[key]

    return identity


def _ordered(
    items: list[Any], order: list[Any], current: list[Any], identity: Callable[[Any], Any]
) -> list[Any]:
    """Sort the items of a merged list into the order that the patch asks for in ``order``.

    Items that ``order`` does not mention are placed according to the list before the patch,
    ``current``.
    """
    wanted = [identity(item) for item in order]
    before = [identity(item) for item in current]
    named = sorted(
        (i for i in items if identity(i) in wanted), key=lambda i: wanted.index(identity(i))
    )
    others = [item for item in items if identity(item) not in wanted]
    ordered: list[Any] = []
    for item in named:
        place = before.index(identity(item)) if identity(item) in before else -1
        while (
            others and identity(others[0]) in before and before.index(identity(others[0])) < place
        ):
            ordered.append(others.pop(0))
        ordered.append(item)
    return ordered + others


def _without_directives(value: Any) -> Any:
    """Remove nulls and ``$patch`` directives from a value that a patch adds to an object."""
    if isinstance(value, dict):
        return {
            key: _without_directives(item)
            for key, item in value.items()
            if item is not None and not _is_directive(item)
        }
    if isinstance(value, list):
        return [_without_directives(item) for item in value if not _is_directive(item)]
    return value


def _is_directive(value: Any) -> bool:
    return isinstance(value, dict) and _DIRECTIVE in value
