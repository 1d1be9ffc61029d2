"""What the operator needs to know about its own installation."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Final

import structlog

from dra_core.errors import ApiError, ApiForbidden, ApiNotFound
from dra_service.kube.client import JSON, ApiClient

_log = structlog.get_logger(__name__)

_REVIEWS: Final = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
_OWNER: Final = "dragoman-operator-own-rules"
#: Seconds for which an answer about permissions is cached.
_RECHECK: Final = 10.0
DELETING_HINT: Final = (
    "set operator.allowPodDeletion in the chart, or install manifests/components/operator-deleting"
)


def is_allowed(api: ApiClient, **attributes: str) -> bool:
    """Returns whether RBAC allows the operator a request. Raises ApiError."""
    review = {
        "apiVersion": "authorization.k8s.io/v1",
        "kind": "SelfSubjectAccessReview",
        "spec": {"resourceAttributes": attributes},
    }
    status = api.request("POST", _REVIEWS, None, review).get("status") or {}
    return bool(status.get("allowed"))


def owners(api: ApiClient) -> list[JSON]:
    """Returns ``ownerReferences`` with which a rule is deleted when the operator is uninstalled.

    The owner is the admission policy for the operator's rules: it has no namespace, has the same
    name in every installation, and does not outlast an uninstall as the CRDs do. It is read each
    time, since an outdated UID would get the rule deleted at once. Raises ApiError.
    """
    version = "admissionregistration.k8s.io/v1"
    try:
        policy = api.request("GET", f"/apis/{version}/validatingadmissionpolicies/{_OWNER}")
    except ApiNotFound:
        return []  # the operator was not installed from the manifests, as in a sandbox
    except ApiForbidden as error:
        _log.warning("rule has no owner and would outlast an uninstall", error=str(error))
        return []
    kind = "ValidatingAdmissionPolicy"
    return [{"apiVersion": version, "kind": kind, "name": _OWNER, "uid": policy["metadata"]["uid"]}]


class DeletionRights:
    """Checks whether the operator may delete pods in ``namespaces`` (all if empty)."""

    def __init__(self, api: ApiClient, namespaces: Sequence[str]) -> None:
        self._api = api
        self._namespaces = namespaces or ("",)
        self._valid_until = float("-inf")
        #: The last answer of :meth:`check`.
        self.missing = ""

    def check(self) -> str:
        """Returns which permission is missing and how to grant it, or "". Raises ApiError."""
        if time.monotonic() >= self._valid_until:
            self.missing = self._find_missing()
            self._valid_until = time.monotonic() + _RECHECK
        return self.missing

    def report(self) -> None:
        """Log it when the permissions that ``--delete-after`` needs are found missing."""
        before = self.missing
        try:
            if self.check() and not before:
                _log.warning("--delete-after has no effect", reason=self.missing)
        except ApiError as error:
            _log.debug("failed to check permissions", error=str(error))

    def _find_missing(self) -> str:
        for namespace in self._namespaces:
            for verb, part, text in (("delete", "", "pods"), ("patch", "status", "pods/status")):
                attributes = {"verb": verb, "subresource": part, "namespace": namespace}
                if not is_allowed(self._api, resource="pods", **attributes):
                    return f"the operator is not allowed to {verb} {text}; {DELETING_HINT}"
        return ""
