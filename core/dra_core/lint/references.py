"""Warnings about pods that name a claim, a template or a request that does not exist."""

from __future__ import annotations

import difflib
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, Final

from dra_core.lint.codes import Code
from dra_core.lint.objects import LintWarning, devices_of
from dra_core.model.claims import Claim, ClaimTemplate
from dra_core.wire import AnyObject

_FIELDS: Final = {Claim: "resourceClaimName", ClaimTemplate: "resourceClaimTemplateName"}
#: Comparing each missing name with all claims of a large namespace would take minutes.
_COMPARED_MAX: Final = 100


class References:
    """Checks for pods that refer to a claim, template or request that does not exist.

    References to claims are checked only if the input has a claim in the pod's namespace, or one
    with that name in another namespace. The same applies to templates.
    """

    def __init__(self, objects: Sequence[AnyObject]) -> None:
        #: Names of requests, by the pod's field and namespace, and then by the value of the field.
        self._requests: dict[tuple[str, str], dict[str, list[str]]] = {}
        #: The namespace of a claim or template, by the pod's field and its value.
        self._namespaces: dict[tuple[str, str], str] = {}
        for item in objects:
            if isinstance(item, Claim | ClaimTemplate):
                key = _FIELDS[type(item)], item.metadata.namespace
                names = [request.name for request in devices_of(item)[2].requests]
                self._requests.setdefault(key, {})[item.metadata.name] = names
                self._namespaces[key[0], item.metadata.name] = item.metadata.namespace

    def warnings(
        self, about: str, namespace: str, path: str, spec: Mapping[str, Any]
    ) -> Iterator[LintWarning]:
        """Yields a warning for each missing claim, template or request that a pod spec names.

        ``about`` names the object that contains the spec, and ``path`` is the spec's field path.
        """
        requests: dict[str, list[str]] = {}
        for number, entry in enumerate(spec.get("resourceClaims", ())):
            for field in _FIELDS.values():
                name, known = entry.get(field), self._requests.get((field, namespace), {})
                at = f"{path}.resourceClaims[{number}].{field}"
                if name in known:
                    requests[entry.get("name")] = known[name]
                elif namespace and (other := self._namespaces.get((field, name))):
                    text = f"{name!r} is in namespace {other!r}, but the pod is in {namespace!r}"
                    yield LintWarning(Code.UNKNOWN_CLAIM, about, at, text)
                elif name and known:
                    text = f"{name!r} is not in the given files{_hint(name, known)}"
                    yield LintWarning(Code.UNKNOWN_CLAIM, about, at, text)
        for at, claim, request in _used_requests(spec):
            if claim in requests and request not in requests[claim]:
                text = (
                    f"claim {claim!r} has no request {request!r}{_hint(request, requests[claim])}"
                )
                yield LintWarning(Code.UNKNOWN_REQUEST, about, f"{path}.{at}", text)


def _used_requests(spec: Mapping[str, Any]) -> Iterator[tuple[str, str, str]]:
    for field in ("initContainers", "containers"):
        for i, container in enumerate(spec.get(field, ())):
            for j, used in enumerate(container["resources"].get("claims", ())):
                if "request" in used:
                    at = f"{field}[{i}].resources.claims[{j}].request"
                    yield at, used.get("name", ""), used["request"]


def _hint(name: str, known: Collection[str]) -> str:
    if len(known) > _COMPARED_MAX:
        return ""
    return "".join(f"; did you mean {n!r}?" for n in difflib.get_close_matches(name, known, 1))
