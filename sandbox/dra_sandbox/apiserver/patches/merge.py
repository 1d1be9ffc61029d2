"""JSON merge patches (RFC 7386) and JSON patches (RFC 6902) as kube-apiserver applies them."""

from __future__ import annotations

import copy
import json
from typing import Any, Final

from dra_sandbox.apiserver.schema import JSON

from .errors import InvalidPatch, PatchFailed

_MISSING: Final = object()


def merge_patch(current: JSON, patch: Any) -> JSON:
    """Apply a JSON merge patch. Raises InvalidPatch if ``patch`` is not an object."""
    if not isinstance(patch, dict):
        raise InvalidPatch(f"a merge patch must be a JSON object, not {patch!r:.80}")
    merged: JSON = _merged(current, patch)
    return merged


def _merged(current: Any, patch: Any) -> Any:
    if not isinstance(patch, dict):
        return _without_nulls(patch)
    merged = dict(current) if isinstance(current, dict) else {}
    for key, value in patch.items():
        if value is None:
            merged.pop(key, None)
        else:
            merged[key] = _merged(merged.get(key), value)
    return merged


def _without_nulls(value: Any) -> Any:
    """Drop null fields of objects, but keep null items of lists."""
    if isinstance(value, dict):
        return {key: _without_nulls(item) for key, item in value.items() if item is not None}
    return [_without_nulls(item) for item in value] if isinstance(value, list) else value


def json_patch(current: JSON, operations: Any) -> JSON:
    """Apply a JSON patch. Raises InvalidPatch if it is malformed, PatchFailed if it fails."""
    if not isinstance(operations, list) or not all(isinstance(o, dict) for o in operations):
        raise InvalidPatch("a JSON patch must be a list of operations such as "
                           '{"op": "add", "path": "/metadata/labels/a", "value": "b"}')  # fmt: skip
    document = dict(current)
    for operation in operations:
        document = _applied(document, operation)
    return document


def _applied(document: JSON, operation: JSON) -> JSON:
    kind, path = operation.get("op"), _pointer(operation, "path")
    value = operation.get("value")
    if not path and kind == "replace" and isinstance(value, dict):
        return value
    if not path and kind == "test":
        _test(document, value, path)
        return document
    if kind in {"move", "copy"}:
        source = _pointer(operation, "from")
        holder, key = _find(document, source)
        value = _get(holder, key, source)
        if value is _MISSING:
            raise PatchFailed(f"cannot {kind} the value at {source}: it does not exist")
        if kind == "move":
            _remove(holder, key, source)
    holder, key = _find(document, path)
    if kind in {"add", "move", "copy"}:
        _add(holder, key, value, path)
    elif kind == "remove":
        _remove(holder, key, path)
    elif kind == "replace":
        _get(holder, key, path)
        holder[key if isinstance(holder, dict) else int(key)] = value
    elif kind == "test":
        _test(_get(holder, key, path), value, path)
    else:
        raise PatchFailed(f"{path}: unknown operation {kind!r}; "
                          "choose from add, remove, replace, move, copy, test")  # fmt: skip
    return document


def _pointer(operation: JSON, name: str) -> str:
    pointer = operation.get(name)
    if not isinstance(pointer, str):
        raise PatchFailed(f"JSON patch operation {operation!r:.200} needs the field {name!r}")
    return pointer


def _find(document: JSON, path: str) -> tuple[Any, str]:
    """Returns the object or list that contains the value at ``path``, and the key of the value.

    All objects on the path are copied: the original document must not change.
    """
    _, *parts = [part.replace("~1", "/").replace("~0", "~") for part in path.split("/")]
    if not parts:
        raise PatchFailed(f"path {path!r} must start with a slash, as in /metadata/labels/a")
    holder: Any = document
    for part in parts[:-1]:
        found = _get(holder, part, path)
        if not isinstance(found, dict | list):
            raise PatchFailed(f"{path}: the object has no field {part!r}")
        holder[part if isinstance(holder, dict) else int(part)] = found = copy.copy(found)
        holder = found
    return holder, parts[-1]


def _index(part: str, length: int, path: str) -> int:
    try:
        index = int(part)
    except ValueError:
        raise PatchFailed(f"{path}: {part!r} is not a list index") from None
    if not -length <= index < length:
        raise PatchFailed(f"{path}: list index {index} is out of range")
    return index % length


def _get(holder: Any, key: str, path: str) -> Any:
    if isinstance(holder, dict):
        return holder.get(key, _MISSING)
    return holder[_index(key, len(holder), path)]


def _add(holder: Any, key: str, value: Any, path: str) -> None:
    if isinstance(holder, dict):
        holder[key] = value
    elif key == "-":
        holder.append(value)
    else:
        holder.insert(_index(key, len(holder) + 1, path), value)


def _remove(holder: Any, key: str, path: str) -> None:
    if isinstance(holder, list):
        del holder[_index(key, len(holder), path)]
    elif holder.pop(key, _MISSING) is _MISSING:
        raise PatchFailed(f"{path}: the object has no field {key!r}")


def _test(found: Any, expected: Any, path: str) -> None:
    actual = None if found is _MISSING else found
    if json.dumps(actual, sort_keys=True) != json.dumps(expected, sort_keys=True):
        raise PatchFailed(
            f"the patch's 'test' operation failed: {path} has the value {actual!r:.80}"
        )
