"""The errors that can occur when a patch is applied to an object."""

from __future__ import annotations

import json
from typing import ClassVar, NamedTuple

from dra_core.errors import InvalidValue


class InvalidPatch(InvalidValue):
    """A patch that the API server rejects with the HTTP status ``status``."""

    status: ClassVar[int] = 400


class PatchFailed(InvalidPatch):
    """The patch is well-formed, but cannot be applied, for example because a path is missing."""

    status = 422


class Unmergeable(InvalidPatch):
    """The patch has unknown fields, values of wrong types, or list items without merge keys."""

    status = 500


class Cause(NamedTuple):
    """One conflict of server-side apply: the field at ``path`` belongs to ``manager``."""

    manager: str
    path: tuple[str, ...]

    @property
    def field(self) -> str:
        return dotted(self.path)


class ApplyConflict(InvalidValue):
    """Server-side apply would change fields that other managers own. The HTTP status is 409."""

    def __init__(self, causes: list[Cause]) -> None:
        self.causes = causes
        fields = "; ".join(f"conflict with {cause.manager}: {cause.field}" for cause in causes)
        noun = "conflict" if len(causes) == 1 else "conflicts"
        super().__init__(f"Apply failed with {len(causes)} {noun}: {fields}")


def dotted(path: tuple[str, ...]) -> str:
    """Format a field path for error messages, e.g. as ``.spec.containers[name="a"].image``."""
    text = ""
    for name in path:
        kind, value = name[0], name[2:]
        if kind == "k":
            keys = json.loads(value).items()
            text += "[" + ",".join(f"{key}={json.dumps(item)}" for key, item in keys) + "]"
        else:
            text += f".{value}" if kind == "f" else f"[={value}]"
    return text
