"""Drops the null fields of Kubernetes' own types, since the API server reads them as absent.

Helm renders an unset value as null. Nulls in maps, lists and opaque values stay, and so do those
in fields that Kubernetes does not define.
"""

from __future__ import annotations

import gc
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Any, Final

from dra_cli.inputs import api_types
from dra_cli.lint.pods import pod_specs
from dra_service.manifests.reader import Document

#: The API server and ``dra snapshot`` write these as null, so all readers expect that.
_OFTEN_NULL: Final = (
    "lastProbeTime", "eventTime", "firstTimestamp", "lastTimestamp", "restartedAt", "gates",
)  # fmt: skip
#: Finds any other null field in JSON. A large dump usually has none, and then needs no further
#: look. The pattern begins with plain text, which is by far the quickest to search for.
_UNEXPECTED_NULL: Final = re.compile(
    "null"
    r"(?<=[:\s]null)(?=\s*[,}])"  # not a word in a string, as in /dev/null
    r'(?<![^\\]\\":null)(?<![^\\]\\": null)'  # not JSON in a string, as in an annotation
    + "".join(f'(?<!"{name}":null)(?<!"{name}": null)' for name in _OFTEN_NULL)
)


def drop_from_all(documents: Iterable[Document]) -> Iterator[Document]:
    """Yields the documents without their null fields."""
    text = None
    may_have_nulls = True
    for document in documents:
        place = document.place
        if place.text is not text:  # the items of a List share their text
            text = place.text
            may_have_nulls = not place.is_json or bool(_UNEXPECTED_NULL.search(text))
        data = dropped(document.data) if may_have_nulls else document.data
        yield document if data is document.data else replace(document, data=data)


def dropped(item: Mapping[str, Any]) -> Mapping[str, Any]:
    """Returns an object without its null fields.

    In a custom resource, those are the fields of its metadata and of its pod specs.
    """
    if "kind" not in item or not _has_null(item):
        return item
    if entry := api_types.of_object(item):
        return dict(_without_nulls(entry, item))
    entries = {id(spec): api_types.POD_SPEC for spec in pod_specs(item).values()}
    if isinstance(item.get("metadata"), dict):
        entries[id(item["metadata"])] = api_types.METADATA
    return dict(_in_parts(entries, item))


def _has_null(tree: object) -> bool:
    level = [tree]
    while level := gc.get_referents(*level):  # the values of all lists and dicts, without a loop
        if None in level:
            return True
    return False


def _without_nulls(entry: api_types.Entry, value: Any) -> Any:
    """Returns a copy of the value, whose type is ``entry``. A value of another type stays."""
    if isinstance(value, list) and entry.get("type") == "list":
        return [_without_nulls(entry["items"], item) for item in value]
    if not isinstance(value, dict):
        return value
    if entry.get("type") == "map":
        return {key: _without_nulls(entry["items"], item) for key, item in value.items()}
    fields = api_types.fields_of(entry)
    kept = {}
    for key, item in value.items():
        if key not in fields:
            kept[key] = item
        elif item is not None:
            kept[key] = _without_nulls(fields[key], item)
    return kept


def _in_parts(entries: Mapping[int, api_types.Entry], value: Any) -> Any:
    """Drops the null fields of some parts of a value. ``entries`` has their types, by ``id()``."""
    if id(value) in entries:
        return _without_nulls(entries[id(value)], value)
    if isinstance(value, list):
        return [_in_parts(entries, item) for item in value]
    if isinstance(value, dict):
        return {key: _in_parts(entries, item) for key, item in value.items()}
    return value
