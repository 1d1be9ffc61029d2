"""Handles list and watch requests. All pages of a list have the same resourceVersion."""

from __future__ import annotations

import asyncio
import base64
import binascii
import json
import random
import time
from collections.abc import AsyncIterator, Mapping
from dataclasses import replace
from typing import Final

from dra_sandbox.apiserver import selection, statuses
from dra_sandbox.apiserver.registry import Registry, Target
from dra_sandbox.apiserver.schema import JSON, encode
from dra_sandbox.apiserver.selection import Selector
from dra_sandbox.apiserver.store import ADDED, DELETED, MODIFIED, Change, Key, Record
from dra_sandbox.apiserver.views import View

#: Seconds between bookmarks.
_BOOKMARK: Final = 60.0
#: Seconds until a watch without ``timeoutSeconds`` ends, chosen at random so that clients do not
#: reconnect at the same time.
_TIMEOUT: Final = (1800.0, 3600.0)
_INITIAL_EVENTS_END: Final = "k8s.io/initial-events-end"


def page(registry: Registry, target: Target, query: Mapping[str, str]) -> tuple[list[Record], JSON]:
    """Returns one page of a list, and the list's ``metadata`` with the token for the next page."""
    version, after = registry.store.version, ("", "")
    requested = _number(query, "resourceVersion")
    if query.get("continue"):
        version, after = _decode_token(query["continue"])
    elif query.get("resourceVersionMatch") == "Exact":
        version = requested
    if requested > registry.store.version:
        raise statuses.future_version(requested, registry.store.version)
    selected = _selector(target, query)
    state = registry.collection(target.resource).at(version)
    records = [state[key] for key in sorted(state) if key > after and selected(state[key])]
    metadata: JSON = {"resourceVersion": str(version)}
    limit = _number(query, "limit")
    if 0 < limit < len(records):
        metadata["continue"] = _encode_token(version, records[limit - 1].key)
        if not (query.get("labelSelector") or query.get("fieldSelector")):
            metadata["remainingItemCount"] = len(records) - limit
        records = records[:limit]
    return records, metadata


def watch(
    registry: Registry, target: Target, query: Mapping[str, str], view: View
) -> AsyncIterator[bytes]:
    """Yields watch events as JSON lines. An invalid query raises StatusError (400) at once."""
    version, seconds = _number(query, "resourceVersion"), _number(query, "timeoutSeconds")
    timeout = seconds or random.uniform(*_TIMEOUT)  # noqa: S311
    selected = _selector(target, query)
    return _watch(registry, target, query, view, selected, version=version, timeout=timeout)


async def _watch(
    registry: Registry,
    target: Target,
    query: Mapping[str, str],
    view: View,
    selected: Selector,
    *,
    version: int,
    timeout: float,
) -> AsyncIterator[bytes]:
    collection = registry.collection(target.resource)
    bookmarks = query.get("allowWatchBookmarks") == "true"
    end = time.monotonic() + timeout
    changed = asyncio.Event()
    collection.watchers.add(changed)
    try:
        initial = query.get("sendInitialEvents") == "true"
        if initial or not version:
            version = registry.store.version
            present = (collection.records[key] for key in sorted(collection.records))
            yield b"".join(_line(ADDED, view.encode_one(r)) for r in present if selected(r))
            if initial and bookmarks:
                yield _bookmark(target, version, {_INITIAL_EVENTS_END: "true"})
        while (left := end - time.monotonic()) > 0:
            changed.clear()
            changes = collection.changes_after(version)
            if text := b"".join(_event(change, selected, view) for change in changes):
                yield text
            version = max(version, changes[-1].record.version) if changes else version
            if changed.is_set():
                continue
            try:
                async with asyncio.timeout(min(left, _BOOKMARK)):
                    await changed.wait()
            except TimeoutError:
                if changed.is_set():  # a change came between the timeout and this line
                    continue
                version = max(version, registry.store.version)
                if bookmarks:
                    yield _bookmark(target, version)
    except statuses.StatusError as error:
        yield _line("ERROR", encode(error.status()))
    finally:
        collection.watchers.discard(changed)


def _event(change: Change, selected: Selector, view: View) -> bytes:
    """Encode a change as a watch event. An object that stops matching is reported as DELETED."""
    is_selected = change.type != DELETED and selected(change.record)
    was_selected = change.previous is not None and selected(change.previous)
    if is_selected:
        return _line(MODIFIED if was_selected else ADDED, view.encode_one(change.record))
    if not was_selected or change.previous is None:
        return b""
    last = change.record
    if change.type != DELETED:  # changed so that it is no longer selected
        obj = change.previous.decode()
        obj["metadata"]["resourceVersion"] = str(last.version)
        last = replace(last, body=encode(obj))
    return _line(DELETED, view.encode_one(last))


def _bookmark(target: Target, version: int, annotations: Mapping[str, str] | None = None) -> bytes:
    metadata: JSON = {"resourceVersion": str(version), "creationTimestamp": None}
    if annotations:
        metadata["annotations"] = annotations
    kind = {"kind": target.resource.kind, "apiVersion": target.resource.api_version}
    return _line("BOOKMARK", encode({**kind, "metadata": metadata}))


def _line(kind: str, obj: bytes) -> bytes:
    return b'{"type":"%b","object":%b}\n' % (kind.encode(), obj)


def _selector(target: Target, query: Mapping[str, str]) -> Selector:
    selected = selection.parse(target.resource, query)
    namespace, name = target.namespace, target.name
    return lambda record: (
        (not namespace or record.key[0] == namespace)
        and (not name or record.key[1] == name)
        and selected(record)
    )


def _number(query: Mapping[str, str], name: str) -> int:
    text = query.get(name) or "0"
    if not text.isdecimal():
        raise statuses.bad_request(f"{name}: Invalid value: {text!r}: must be an integer >= 0")
    return int(text)


def _encode_token(version: int, after: Key) -> str:
    return base64.urlsafe_b64encode(json.dumps([version, *after]).encode()).decode()


def _decode_token(token: str) -> tuple[int, Key]:
    try:
        version, namespace, name = json.loads(base64.urlsafe_b64decode(token))
        return int(version), (str(namespace), str(name))
    except (binascii.Error, ValueError, TypeError) as error:
        raise statuses.bad_request(f"continue key is not valid: {token!r}") from error
