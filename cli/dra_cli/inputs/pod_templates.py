"""Tells whether applying a workload changes its pod template, and which of its pods stay.

Templates are compared as the API server stores them. The sandbox's API server has those rules:
from the recorded types it knows which empty values are dropped, and it sets the defaults.

A *revision* is one version of a workload's template, and a pod *stays* if applying the workload
does not replace it. A file from ``dra snapshot`` omits most of each template, including the images,
so templates are compared by their *digest*, a short hash.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from dra_cli.inputs import api_types
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.errors import InvalidObject, InvalidValue
from dra_core.quantity import stored_quantity
from dra_core.wire import JSON
from dra_core.workloads import custom_workloads, revisions, templates, workloads
from dra_sandbox.apiserver.canonical import WrongType
from dra_sandbox.apiserver.openapi import Types
from dra_sandbox.apiserver.schema import Schema

#: Where ``dra snapshot`` keeps :func:`summary` in a workload.
SUMMARY: Final = "storedTemplate"
LAST_APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"
#: ``kubectl rollout restart`` writes it into the template, and applying a manifest keeps it.
_RESTARTED: Final = "kubectl.kubernetes.io/restartedAt"
#: The errors that a malformed template can raise. The API server validates neither the templates in
#: annotations nor those in ControllerRevisions.
_MALFORMED: Final = (
    AttributeError,
    LookupError,
    RecursionError,
    TypeError,
    ValueError,
    InvalidValue,
)
_KIND: Final = ("", "v1", "PodTemplate")


@dataclass(frozen=True, slots=True)
class Comparison:
    """The result of :func:`compare`. The defaults mean that no pod stays."""

    #: The revisions of the pods that stay.
    up_to_date: frozenset[str] = frozenset()
    is_unchanged: bool = False
    #: Why the result may be wrong.
    doubt: str = ""


@functools.cache
def _types() -> Types:
    return Types(api_types.MINOR)


def as_stored(template: JSON) -> JSON:
    """Returns a pod template as the API server would store it, with its defaults.

    Raises InvalidValue for a value of the wrong type.
    """
    bounded = _with_quantities(template, _bounded)
    try:
        with_defaults = _types().canonical(_KIND, {"template": bounded})
    except WrongType as error:
        raise InvalidObject(str(error)) from error
    stored: JSON = _types().stored(_KIND, with_defaults)["template"]
    return stored


def _digest(template: JSON, restarted_at: str | None = None) -> str:
    """Returns a hash that is the same for templates that the API server stores alike.

    The hash is short, so that it does not confirm a guess at a secret in the template.
    ``restarted_at`` is added as the restart annotation, which applying the template would keep.
    """
    stored = as_stored(template)
    stored["metadata"].setdefault("labels", {}).pop("pod-template-hash", None)
    if restarted_at:
        stored["metadata"].setdefault("annotations", {}).setdefault(_RESTARTED, restarted_at)
    plain = _with_quantities(stored, _thousandths)
    return hashlib.sha256(json.dumps(plain, sort_keys=True).encode()).hexdigest()[:8]


def _thousandths(quantity: object) -> int:
    """Returns a quantity in thousandths, rounded up, so that equal values compare as equal."""
    return -(-stored_quantity(quantity).nanos // 10**6)


def _bounded(quantity: object) -> str:
    """Caps a quantity, because an API server stores some that are too large to calculate with."""
    value = stored_quantity(quantity)
    return str(value) if abs(value.nanos) < 10**100 else "1e99"


def _with_quantities(template: JSON, convert: Callable[[object], object]) -> Any:
    """Returns a copy of the template in which ``convert`` was applied to each quantity."""

    def walk(schema: Schema | None, value: Any) -> Any:
        if schema is None or value is None:
            return value
        if schema.type == "quantity":
            return convert(value)
        if isinstance(value, dict):
            return {key: walk(schema.child(key), item) for key, item in value.items()}
        if isinstance(value, list):
            return [walk(schema.items, item) for item in value]
        return value

    return walk(_types().schema(_KIND).fields["template"], template)


def summary(stored: JSON, cluster: ClusterSnapshot) -> JSON:
    """Returns what :func:`compare` needs to know of a workload of the cluster.

    * ``digest``: the digest of its template.
    * ``restartedAt``: the annotation of ``kubectl rollout restart``, or None.
    * ``managers``: the programs that have set fields of the template.
    * ``revisions``: the digest of each known revision, except those scaled to 0.
    * ``appliedDigest``: the digest of the template that kubectl last applied, if that is recorded.
    * ``hasAllApplied``: whether the stored template still has all that kubectl last applied.
    """
    template = stored["spec"]["template"]
    annotations = (template.get("metadata") or {}).get("annotations") or {}
    facts: JSON = {
        "digest": _digest(template),
        "restartedAt": annotations.get(_RESTARTED),
        "managers": _managers(stored),
        "revisions": {},
    }
    for name, revision in revisions.history(stored, cluster).items():
        with contextlib.suppress(*_MALFORMED):
            spec = revision.get("data", revision)["spec"]
            if spec.get("replicas") != 0:
                facts["revisions"][name] = _digest(spec["template"])
    if applied := _last_applied(stored):
        facts["appliedDigest"] = _digest(applied, facts["restartedAt"])
        facts["hasAllApplied"] = templates.is_made_from(applied, as_stored(template))
    return facts


def _last_applied(stored: JSON) -> JSON | None:
    """Returns the pod template in kubectl's last-applied annotation, if that is valid."""
    try:
        applied = json.loads(stored["metadata"]["annotations"][LAST_APPLIED])
        return as_stored(applied["spec"]["template"])
    except _MALFORMED:
        return None


def _managers(stored: JSON) -> list[str]:
    """Returns the programs that have set fields of the template."""
    managers = set()
    for entry in stored["metadata"].get("managedFields") or ():
        if "f:template" in (entry.get("fieldsV1") or {}).get("f:spec", {}):
            managers.add(str(entry.get("manager")))
    return sorted(managers - {"kubectl-rollout"})


def compare(item: JSON, stored: JSON | None, cluster: ClusterSnapshot) -> Comparison:
    """Returns whether applying ``item`` changes its pod template, and which pods stay.

    ``stored`` is the workload of that name in the cluster, if it is known.
    """
    pods = workloads.pods_of(item, cluster)
    kind = item["kind"]
    if not pods and (stored is None or kind not in revisions.UPDATED):
        return Comparison()
    if kind == "ReplicaSet":  # it does not replace pods
        return Comparison(frozenset(map(revisions.revision, pods)))
    template = workloads.template_of(item)
    if kind not in revisions.UPDATED:
        return _without_revisions(item, pods)
    if stored is None or _is_without_digest(stored, cluster):
        return _compare_with_pods(template, pods)
    current = revisions.current_revision(stored, pods, cluster)
    old_pods = [pod for pod in pods if revisions.revision(pod) != current]
    # ``changed`` is the result if the template changes, and None if it does not.
    if templates.DIGEST in item:  # it comes from the snapshot itself
        changed = None
    elif templates.DIGEST in stored and SUMMARY not in stored:  # an older snapshot
        digest = templates.digest({"spec": {"template": as_stored(template)}})
        changed = None
        if digest != stored[templates.DIGEST]:
            changed = _detect_rollback(template, old_pods)
    else:
        changed = _compare_digests(template, stored, old_pods, cluster)
    if changed:
        return changed
    doubt = ""
    _, unknown = _types().pruned(_KIND, {"template": template})
    if unknown:  # fields of a newer Kubernetes
        doubt = f"whether {unknown[0]} changes, since dra does not know that field"
    up_to_date = frozenset([] if current is None else [current])
    return Comparison(up_to_date, is_unchanged=True, doubt=doubt)


def _without_revisions(item: JSON, pods: Sequence[JSON]) -> Comparison:
    """Compares the template with the pods, for a kind that keeps no revisions."""
    template = workloads.template_of(item)
    if custom_workloads.POD_LABELS not in item:
        return Comparison(_matching_revisions(template, pods))
    doubt = (
        "whether its controller accepts a change, and how it replaces pods; those whose "
        "resources, claims and placement are unchanged are taken to stay"
    )
    # Compare reduced pods, because the controllers of custom workloads rewrite commands and
    # environment variables.
    reduced_pods = [workloads.reduced_pod(pod) for pod in pods]
    return Comparison(_matching_revisions(template, reduced_pods), doubt=doubt)


def _is_without_digest(stored: JSON, cluster: ClusterSnapshot) -> bool:
    """Returns whether the workload is from an old snapshot with only a part of its template."""
    is_reduced = bool(cluster.header) and not templates.images(stored["spec"]["template"])
    return is_reduced and templates.DIGEST not in stored


def _compare_digests(
    template: JSON, stored: JSON, old_pods: Sequence[JSON], cluster: ClusterSnapshot
) -> Comparison | None:
    """Compares the template with the stored, last applied and earlier ones, by digest.

    Returns None if nothing changes. ``old_pods`` are the pods of earlier revisions.
    """
    facts = stored.get(SUMMARY) or summary(stored, cluster)
    digest = _digest(template, facts["restartedAt"])
    was_applied = digest == facts.get("appliedDigest")
    # kubectl apply keeps the fields that others have added.
    if digest == facts["digest"] or (was_applied and facts["hasAllApplied"]):
        return None
    if earlier := [name for name, other in facts["revisions"].items() if other == digest]:
        return Comparison(frozenset(earlier))
    unknown = [pod for pod in old_pods if revisions.revision(pod) not in facts["revisions"]]
    rollback = _detect_rollback(template, unknown)
    if rollback != Comparison():
        return rollback
    if was_applied:
        return _taken_as_changed("it was applied before, but the cluster has other values")
    return Comparison() if "appliedDigest" in facts else _without_last_applied(template, stored)


def _without_last_applied(template: JSON, stored: JSON) -> Comparison:
    """Takes the template as changed, with a doubt if others may have added the differences.

    Helm and server-side apply also keep what others have added, but do not tell what that is.
    """
    if SUMMARY in stored:
        if len(stored[SUMMARY]["managers"]) > 1:
            return _taken_as_changed("several programs have set fields of it")
    elif templates.has_fewer_fields(as_stored(template), as_stored(stored["spec"]["template"])):
        return _taken_as_changed("the cluster's has more fields, which stay if others set them")
    return Comparison()


def _taken_as_changed(why: str) -> Comparison:
    return Comparison(doubt=f"whether its pod template changes: {why}; it is taken to change")


def _compare_with_pods(template: JSON, pods: Sequence[JSON]) -> Comparison:
    """Compares the template with the pods, for a workload whose stored template is unknown."""
    matching = _matching_revisions(template, pods)
    if not matching:
        return Comparison()
    if templates.images(template) and not templates.images(pods[0]):
        return _taken_as_changed("the one in the cluster is not known")
    doubt = (
        "whether its pod template changes: the one in the cluster is not known; its pods have all "
        "that the manifest has, and are taken to stay"
    )
    return Comparison(matching, doubt=doubt)


def _detect_rollback(template: JSON, pods: Sequence[JSON]) -> Comparison:
    """Finds the pods that stay because the template goes back to theirs.

    ``pods`` are of earlier revisions, whose templates are not known.
    """
    matching = _matching_revisions(template, pods)
    if matching and not templates.images(pods[0]):
        doubt = "whether its pod template is that of its older pods; it is taken to be a new one"
        return Comparison(doubt=doubt)
    return Comparison(matching)


def _matching_revisions(template: JSON, pods: Sequence[JSON]) -> frozenset[str]:
    """Returns the revisions of the pods that match every field of the template.

    Pods without images come from a snapshot, and are compared only in the fields that it keeps.
    """
    stored = as_stored(template)
    stored["metadata"] = workloads.only(stored["metadata"], ("labels", "annotations"))
    reduced = workloads.reduced_pod(stored)
    reduced["spec"].pop("serviceAccountName", None)  # older snapshots lack it
    return frozenset(
        revisions.revision(pod)
        for pod in pods
        if templates.is_made_from(stored if templates.images(pod) else reduced, pod)
    )
