"""Keeps the deprecated keys of JSON output beside the keys that replaced them."""

from __future__ import annotations

from typing import Any, Final

#: Maps each current key to its deprecated name.
_OLD_KEYS: Final = {"issues": "faults", "skipped": "passedOver"}


def with_old_keys(data: dict[str, Any]) -> dict[str, Any]:
    return data | {old: data[new] for new, old in _OLD_KEYS.items() if new in data}
