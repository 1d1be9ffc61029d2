"""Tells whether Helm, Argo CD or Flux manages a field, and so would undo a change of it."""

from __future__ import annotations

from dra_core.wire import JSON
from dra_core.wire.metadata import annotation_of, label_of


def spec_managers(stored: JSON, field: str) -> list[JSON]:
    """Returns the entries of ``managedFields`` that have this field of ``spec``."""
    entries = stored["metadata"].get("managedFields") or ()
    return [e for e in entries if f"f:{field}" in (e.get("fieldsV1") or {}).get("f:spec", {})]


def owner_of(stored: JSON, field: str) -> str:
    """Names the tool that manages a field of ``spec``, as in "Helm (release fans)", or "".

    Only the field's managers decide: a copy of an object has its labels and annotations too.
    """
    for entry in spec_managers(stored, field):
        manager = entry.get("manager", "")
        if manager == "helm-controller":
            return _named("Flux", "HelmRelease", label_of(stored, "helm.toolkit.fluxcd.io/name"))
        if manager == "kustomize-controller":
            name = label_of(stored, "kustomize.toolkit.fluxcd.io/name")
            return _named("Flux", "Kustomization", name)
        if manager.startswith("argocd"):
            name = annotation_of(stored, "argocd.argoproj.io/tracking-id").partition(":")[0]
            return _named("Argo CD", "application", name)
        if "helm" in manager.lower():  # Helm sends the name of its program, such as helm.exe
            return _named("Helm", "release", annotation_of(stored, "meta.helm.sh/release-name"))
    return ""


def _named(tool: str, kind: str, name: str) -> str:
    return f"{tool} ({kind} {name})" if name else tool
