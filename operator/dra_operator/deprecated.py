"""Old names of :mod:`dra_operator.api` and of settings."""

from __future__ import annotations

import inspect
from typing import Any, Final

from dra_core.deprecated import renamed_members, renamed_names, warn

FLAGS: Final = {
    "--compare-interval": "--resync-interval",
    "--report-unstarted": "--report-pending-after",
}
api_names = renamed_names(
    "dra_operator.api",
    {
        "Factory": "AttacherFactory",
        "NotNow": "RetryLater",
        "Progress": "AttachProgress",
        "Tag": "AttachmentOwner",
        "Wish": "AttachRequest",
    },
)
tag_member = renamed_members(tag="owner")
_ATTACHER: Final = {"OTHERS": "EXTERNAL_CONDITIONS", "attachments": "list_attachments"}


def adapted(attacher: Any, interface: type) -> Any:
    """Returns ``attacher``, or a proxy with the new names of the members that have old ones."""
    old_names = {}
    for old, new in _ATTACHER.items():
        placeholder = vars(interface)[new]
        lacks_new = inspect.getattr_static(attacher, new, placeholder) is placeholder
        if lacks_new and hasattr(attacher, old):
            warn(f"{type(attacher).__name__}.{old}", new)
            old_names[new] = old

    class Proxy:
        def __getattr__(self, name: str) -> Any:
            return getattr(attacher, old_names.get(name, name))

    return Proxy() if old_names else attacher
