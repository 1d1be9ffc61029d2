"""Creates ResourceClaims from ResourceClaimTemplates."""

from __future__ import annotations

from typing import Final

from dra_core.errors import ApiError
from dra_core.wire.pods import has_ended, is_deleting
from dra_sandbox.client import JSON, STRATEGIC_PATCH, AsyncApiClient, Informers, Key, key
from dra_sandbox.events import record_event
from dra_sandbox.objects import (
    CLAIMS,
    PODS,
    ControlledObjects,
    claim_for,
    claim_names,
    controller_of,
    generated_claims,
    is_reserved_for,
    with_reservation,
)
from dra_sandbox.reconciling import Reconciler

_TEMPLATES: Final = "/apis/resource.k8s.io/v1/resourceclaimtemplates"
_ANNOTATION: Final = "resource.kubernetes.io/pod-claim-name"
#: Maximum characters of ``generateName``. A name has up to 63; 6 are left for the random suffix.
_BASE_MAX: Final = 57


class ClaimTemplates:
    def __init__(self, api: AsyncApiClient, informers: Informers) -> None:
        self._api = api
        self._reconciler = Reconciler("claims from templates", self._reconcile)
        self.run = self._reconciler.run
        self._pods = informers.get(PODS, self._pod_changed)
        self._claims = informers.get(CLAIMS, self._claim_changed)
        self._templates = informers.get(_TEMPLATES, self._template_changed)
        self._made = ControlledObjects(self._claims)
        self._reported: dict[str, str] = {}
        #: Pods that have a node, and their claims that are missing or not allocated yet.
        self._waiting: dict[Key, set[Key]] = {}

    def _pod_changed(self, kind: str, pod: JSON) -> None:
        if kind == "DELETED":
            self._reported.pop(pod["metadata"]["uid"], None)
            self._waiting.pop(key(pod), None)
        elif pod["spec"].get("resourceClaims"):
            self._reconciler.request(key(pod))

    def _claim_changed(self, kind: str, claim: JSON) -> None:
        owner = controller_of(claim)
        if kind == "DELETED" and owner.get("kind") == "Pod":
            self._reconciler.request((claim["metadata"]["namespace"], owner["name"]))
        for pod, claims in self._waiting.items():
            if key(claim) in claims:
                self._reconciler.request(pod)

    def _template_changed(self, _kind: str, template: JSON) -> None:
        namespace, name = key(template)
        for pod in self._pods.objects.values():
            claims = pod["spec"].get("resourceClaims") or []
            if pod["metadata"]["namespace"] == namespace and any(
                claim.get("resourceClaimTemplateName") == name for claim in claims
            ):
                self._reconciler.request(key(pod))

    async def _reconcile(self, name: Key) -> None:
        self._waiting.pop(name, None)
        pod = self._pods.objects.get(name)
        if pod is None or is_deleting(pod) or has_ended(pod):
            return
        known = {
            claim["metadata"].get("annotations", {}).get(_ANNOTATION): claim
            for claim in self._made.of(pod)
        }
        made = {}
        for entry in pod["spec"].get("resourceClaims") or []:
            if "resourceClaimTemplateName" in entry:
                claim = known.get(entry["name"]) or await self._create(pod, entry)
                if claim is None:
                    return
                made[entry["name"]] = claim["metadata"]["name"]
        if not made.items() <= generated_claims(pod).items():
            statuses = [
                {"name": entry, "resourceClaimName": claim} for entry, claim in made.items()
            ]
            patch = {
                "metadata": {"uid": pod["metadata"]["uid"]},
                "status": {"resourceClaimStatuses": statuses},
            }
            pod = await self._pods.patch(pod, patch, STRATEGIC_PATCH)
        if pod["spec"].get("nodeName"):
            await self._reserve(pod)

    async def _create(self, pod: JSON, entry: JSON) -> JSON | None:
        namespace = pod["metadata"]["namespace"]
        template_name = entry["resourceClaimTemplateName"]
        template = self._templates.objects.get((namespace, template_name))
        if template is None:
            await self._record_failure(
                pod, entry, f"ResourceClaimTemplate {template_name!r} not found"
            )
            return None
        try:
            return await self._claims.create(namespace, claim_of(pod, entry["name"], template))
        except ApiError as error:
            if not error.retryable:
                await self._record_failure(pod, entry, str(error))
            raise

    async def _record_failure(self, pod: JSON, entry: JSON, problem: str) -> None:
        message = f"PodResourceClaim {entry['name']}: {problem}"
        if self._reported.get(pod["metadata"]["uid"]) != message:
            self._reported[pod["metadata"]["uid"]] = message
            reason, component = "FailedResourceClaimCreation", "resource_claim"
            await record_event(self._api, pod, "Warning", reason, message, component=component)

    async def _reserve(self, pod: JSON) -> None:
        """Reserve the claims of a pod that has ``spec.nodeName`` and so bypassed the scheduler."""
        for claim_name in claim_names(pod):
            name = pod["metadata"]["namespace"], claim_name
            claim = self._claims.objects.get(name)
            if not claim or not (claim.get("status") or {}).get("allocation"):
                self._waiting.setdefault(key(pod), set()).add(name)
            elif not is_reserved_for(claim, pod):
                await self._claims.update_status(claim, with_reservation(claim, pod))


def claim_of(pod: JSON, entry: str, template: JSON) -> JSON:
    metadata = template["spec"].get("metadata") or {}
    name = pod["metadata"]["name"]
    base = f"{name}-{entry}-"
    if len(base) > _BASE_MAX:  # shorten both parts, not only the end
        size = len(base)
        base = f"{name[: len(name) * _BASE_MAX // size]}-{entry[: len(entry) * _BASE_MAX // size]}"
    return claim_for(
        pod,
        template["spec"]["spec"],
        generateName=base,
        annotations={**(metadata.get("annotations") or {}), _ANNOTATION: entry},
        labels=metadata.get("labels") or {},
    )
