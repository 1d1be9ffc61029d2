"""Explains what is wrong with a value that an attacher has returned.

Any object with the attributes that the operator reads is accepted. Errors name only a value's type,
because they appear in the claim's status, and a fabric's response can contain secrets.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from dra_core.errors import InvalidValue
from dra_operator.api import Attachment, AttachmentOwner, AttachProgress, DeviceId

_LIST_EXPECTED: Final = "list_attachments() must return a sequence of Attachment"


def progress(method: str, value: object) -> AttachProgress:
    """Converts the result of ``attach`` or ``detach``, or raises InvalidValue."""
    if not hasattr(value, "done"):
        raise InvalidValue(f"{method}() must return AttachProgress, not {_type_name(value)}")
    message = getattr(value, "message", None) or ""
    return AttachProgress(bool(value.done), str(message))


def attachments(value: Iterable[Attachment]) -> list[Attachment]:
    """Converts the result of ``list_attachments`` to a list, or raises InvalidValue."""
    try:
        items = iter(value)
    except TypeError as error:
        raise InvalidValue(f"{_LIST_EXPECTED}, not {_type_name(value)}") from error
    return list(items)


def check_items(items: Iterable[object]) -> None:
    """Raises InvalidValue for the first item of a list that does not have the documented types.

    Other types can work, too, so call this only to explain why a list could not be used.
    """
    for item in items:
        if not isinstance(item, Attachment):
            raise InvalidValue(f"{_LIST_EXPECTED}, not of {_type_name(item)}")
        for name, expected in (("device", DeviceId), ("node", str), ("owner", AttachmentOwner)):
            value = getattr(item, name)
            if not isinstance(value, expected):
                raise InvalidValue(
                    f"{_LIST_EXPECTED} whose {name} is {expected.__name__}, not {_type_name(value)}"
                )


def _type_name(value: object) -> str:
    return "None" if value is None else type(value).__name__
