"""Takes pods out of a snapshot of a cluster, with the claims that would go with them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from dra_core.cluster.snapshot import ClusterSnapshot, namespace_of
from dra_core.wire import JSON
from dra_core.wire.pods import claim_names, extended_claim_status, generated_claims, is_deleting


def evict(pods: Iterable[JSON], cluster: ClusterSnapshot, *, for_good: bool = False) -> list[JSON]:
    """Removes pods and frees their claims. Returns each as its controller would recreate it.

    A claim whose template is unknown stays for the new pod, unless the pods go ``for_good``.
    A PodGroup keeps its claim if they do. Otherwise it is taken to be made anew with all its pods.
    """
    evicted = {(namespace_of(pod), pod["metadata"]["name"]): pod for pod in pods}
    if not evicted:
        return []
    again = [recreated(pod, cluster) for pod in evicted.values() if not is_deleting(pod)]
    kept = {(namespace_of(pod), name) for pod in again for name in claim_names(pod).values()}
    own = {
        (namespace, made.get("resourceClaimName"))
        for (namespace, _), pod in evicted.items()
        for made in (*generated_claims(pod), extended_claim_status(pod))
    }
    for key, claim in list(cluster.objects.get("ResourceClaim", {}).items()):
        users = (claim.get("status") or {}).get("reservedFor") or []
        others = [
            user
            for user in users
            if user.get("resource") != "pods" or (key[0], user["name"]) not in evicted
        ]
        if others and not for_good and key in kept and cluster.groups_of_claim("/".join(key)):
            members = cluster.pods_of_claim("/".join(key))
            if all((key[0], name) in evicted for name in members):
                others = []
        if key in own and not others and (for_good or key not in kept):
            cluster.change("DELETED", claim)
        elif others != users:
            status = claim["status"] | {"reservedFor": others} if others else {}
            cluster.change("MODIFIED", claim | {"status": status})
    for pod in evicted.values():
        cluster.change("DELETED", pod)
    return again


def assumptions(pods: Iterable[JSON], cluster: ClusterSnapshot) -> Iterator[str]:
    """Yields what :func:`evict` takes for granted about these pods. Call this before it."""
    for pod in pods:
        namespace = namespace_of(pod)
        for claim in claim_names(pod).values():
            for group in cluster.groups_of_claim(f"{namespace}/{claim}"):
                yield (
                    f"PodGroup {namespace}/{group} keeps its devices until it is deleted; "
                    "this assumes that it is made anew"
                )


def recreated(pod: JSON, cluster: ClusterSnapshot) -> JSON:
    """The new pod uses the old claim if that is of its PodGroup, or its template is unknown."""
    made = {item["name"]: item.get("resourceClaimName") for item in generated_claims(pod)}
    namespace = namespace_of(pod)
    entries = []
    for entry in pod["spec"].get("resourceClaims") or []:
        claim = made.get(entry["name"])
        template = entry.get("resourceClaimTemplateName")
        has_template = cluster.find("ResourceClaimTemplate", namespace, template) is not None
        if claim and (not has_template or cluster.groups_of_claim(f"{namespace}/{claim}")):
            entries.append({"name": entry["name"], "resourceClaimName": claim})
        else:
            entries.append(entry)
    spec = {name: value for name, value in pod["spec"].items() if name != "nodeName"}
    metadata = {"uid": cluster.new_uid(), **pod["metadata"]}  # it has been through admission
    return {"kind": "Pod", "metadata": metadata, "spec": spec | {"resourceClaims": entries}}
