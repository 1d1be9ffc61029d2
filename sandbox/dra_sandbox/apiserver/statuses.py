"""Responses of kind ``Status``, with the messages of kube-apiserver."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from dra_core.errors import DraError
from dra_core.validation.problems import Problem
from dra_sandbox.apiserver.schema import JSON


class StatusError(DraError):
    """The API server returns this error to the client as an object of kind ``Status``."""

    def __init__(self, code: int, reason: str, message: str, **details: Any) -> None:
        super().__init__(message)
        self.code = code
        self.reason = reason
        self.details = {key: value for key, value in details.items() if value}

    def status(self) -> JSON:
        return {
            "kind": "Status",
            "apiVersion": "v1",
            "metadata": {},
            "status": "Failure",
            "message": str(self),
            **({"reason": self.reason} if self.reason else {}),
            **({"details": self.details} if self.details else {}),
            "code": self.code,
        }


def success(**fields: Any) -> JSON:
    return {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", **fields}


def _qualified(plural: str, group: str) -> str:
    return f"{plural}.{group}" if group else plural


def unknown_path() -> StatusError:
    return StatusError(404, "NotFound", "the server could not find the requested resource")


def not_found(group: str, plural: str, name: str) -> StatusError:
    message = f'{_qualified(plural, group)} "{name}" not found'
    return StatusError(404, "NotFound", message, name=name, group=group, kind=plural)


def already_exists(group: str, plural: str, name: str, *, generated: bool = False) -> StatusError:
    message = f'{_qualified(plural, group)} "{name}" already exists'
    if generated:
        message += ", the server was not able to generate a unique name for the object"
    retry = {"retryAfterSeconds": 1} if generated else {}
    return StatusError(409, "AlreadyExists", message, name=name, group=group, kind=plural, **retry)


def conflict(group: str, plural: str, name: str, detail: str) -> StatusError:
    message = f'Operation cannot be fulfilled on {_qualified(plural, group)} "{name}": {detail}'
    return StatusError(409, "Conflict", message, name=name, group=group, kind=plural)


def forbidden(group: str, plural: str, name: str, detail: str, **details: Any) -> StatusError:
    named = f'{_qualified(plural, group)} "{name}"' if name else _qualified(plural, group)
    message = f"{named} is forbidden: {detail}"
    return StatusError(403, "Forbidden", message, name=name, group=group, kind=plural, **details)


def bad_request(message: str) -> StatusError:
    return StatusError(400, "BadRequest", message)


def undecodable(kind: str, version: str, detail: str, *, patched: bool) -> StatusError:
    """Returns the error for an object that does not match the schema of its kind."""
    message = f'{kind} in version "{version}" cannot be handled as a {kind}: {detail}'
    if not patched:
        return bad_request(message)
    cause = {"reason": "FieldValueInvalid", "message": message, "field": "patch"}
    return StatusError(422, "Invalid", f' "" is invalid: patch: {message}', causes=[cause])


def invalid(group: str, kind: str, name: str, problems: Sequence[Problem]) -> StatusError:
    causes = [
        {"reason": problem.type.value, "message": problem.detail, "field": problem.field}
        for problem in problems
    ]
    lines = [str(problem) for problem in problems]
    text = lines[0] if len(lines) == 1 else f"[{', '.join(lines)}]"
    message = f'{_qualified(kind, group)} "{name}" is invalid: {text}'
    return StatusError(422, "Invalid", message, name=name, group=group, kind=kind, causes=causes)


def invalid_options(kind: str, detail: str) -> StatusError:
    return StatusError(422, "Invalid", f'{kind}.meta.k8s.io "" is invalid: {detail}')


def unsupported_media_type(accepted: Sequence[str]) -> StatusError:
    message = (
        "the body of the request was in an unknown format - accepted media types include: "
        + ", ".join(accepted)
    )
    return StatusError(415, "UnsupportedMediaType", message)


def not_allowed(method: str) -> StatusError:
    message = "the server does not allow this method on the requested resource"
    return StatusError(405, "MethodNotAllowed", f"{message} ({method})")


def future_version(requested: int, current: int) -> StatusError:
    cause = {"reason": "ResourceVersionTooLarge", "message": "Too large resource version"}
    message = f"Timeout: Too large resource version: {requested}, current: {current}"
    return StatusError(504, "Timeout", message, causes=[cause], retryAfterSeconds=1)
