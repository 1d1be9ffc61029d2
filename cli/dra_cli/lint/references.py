"""Warnings about the claims of pods: names that do not exist, and resources requested twice.

A device may need resources of its node, such as cpu (``nodeAllocatableResources``). The scheduler
adds this need to the requests of the containers. A workload that moves to such devices but keeps
its old requests reserves the same CPUs twice. That is found only if the input has the driver's
ResourceSlices, and a DeviceClass whose selector tests nothing but the driver name.
"""

from __future__ import annotations

import difflib
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

from dra_cli.lint import typos
from dra_cli.lint.codes import Code
from dra_cli.lint.objects import DRIVER_ONLY, Remark, devices_of, requests_of
from dra_cli.lint.tree import Nearest, Source, Tree
from dra_core.errors import listed
from dra_core.model.claims import Claim, ClaimTemplate
from dra_core.schema import behaviours
from dra_core.wire import AnyObject
from dra_core.wire.pods import containers_of
from dra_core.workloads.claim_references import NETWORK, is_given, renamed_hint

_CLAIM = "resourceClaimName"
_TEMPLATE = "resourceClaimTemplateName"
_KINDS: Final = {_CLAIM: "ResourceClaim", _TEMPLATE: "ResourceClaimTemplate"}
_Named = Claim | ClaimTemplate


class References:
    """Checks the claims, templates and requests that pods name.

    A name is reported as missing only if the input has others of its kind in the pod's namespace,
    or has that name in another namespace. ``generated`` are the names of templates that controllers
    create.

    In the methods, the parameter ``field`` is ``resourceClaimName`` or
    ``resourceClaimTemplateName``. ``claims`` maps each name in the pod's ``resourceClaims`` to the
    objects that it can mean. There can be several, because files may define the same name.
    """

    def __init__(
        self, objects: Sequence[AnyObject], tree: Tree, generated: Collection[str] = ()
    ) -> None:
        self._tree = tree
        self._generated = generated
        #: Claims and templates, by (the pod field that refers to their kind, name, namespace). Each
        #: is also stored under the namespace None, for lookups across namespaces.
        self._named = Nearest[_Named]()
        #: The names of claims and templates, by (``Source.group``, pod field, namespace).
        self._names: dict[tuple[object, str, str], set[str]] = defaultdict(set)
        for item in objects:
            if isinstance(item, _Named):
                field = _CLAIM if isinstance(item, Claim) else _TEMPLATE
                source = tree.source(item)
                name, namespace = item.metadata.name, item.metadata.namespace
                self._named.add((field, name, namespace), source, item)
                self._named.add((field, name, None), source, item)
                self._names[source.group, field, namespace].add(name)

    def warnings(self, spec: Mapping[str, Any], namespace: str, source: Source) -> Iterator[Remark]:
        """Yields the warnings about a decoded pod spec, with paths from that spec."""
        claims: dict[str, Sequence[_Named]] = {}
        for number, entry in enumerate(spec.get("resourceClaims", ())):
            for field in filter(entry.get, _KINDS):
                matches, text = self._resolve(field, entry[field], namespace, source)
                if text:
                    yield Remark(Code.UNKNOWN_CLAIM, f"resourceClaims[{number}].{field}", text)
                elif 0 < len(matches) <= typos.COMPARED_MAX:
                    claims[entry.get("name")] = matches
        for field in ("initContainers", "containers"):
            for number, container in enumerate(spec.get(field, ())):
                path = f"{field}[{number}].resources"
                resources = container["resources"]
                yield from _unknown_requests(path, resources.get("claims", ()), claims)
                if field == "containers":
                    yield from self._counted_twice(path, resources, claims, source)
        yield from self._unused(spec, claims, source)

    def _unused(
        self, spec: Mapping[str, Any], claims: Mapping[str, Sequence[_Named]], source: Source
    ) -> Iterator[Remark]:
        """Warns about claims and requests whose devices no container gets."""
        containers = containers_of({"spec": spec})
        used = {use.get("name") for c in containers for use in c["resources"].get("claims", ())}
        entries = spec.get("resourceClaims", ()) if containers else ()
        for number, entry in enumerate(entries):
            name = entry.get("name")
            if name in claims:
                # The requests that a container has to name, for each object that the claim can
                # mean.
                variants = [self._for_containers(claim, source) for claim in claims[name]]
                needed = set.intersection(*variants)
                is_needed = any(variants)
            else:  # the claim is not given, so its names are the only hint
                needed = set()
                names = " ".join(entry.values())
                is_needed = "gpu" in names and not NETWORK.search(names)
            if is_needed and name not in used:
                text = (
                    "the pod takes the devices of this claim, but no container gets them; add "
                    f"resources.claims: [{{name: {name}}}] to a container"
                )
                yield Remark(Code.UNUSED_CLAIM, f"resourceClaims[{number}]", text)
            # Other pods may use the other requests of a shared claim.
            elif entry.get(_TEMPLATE):
                unused = [request for request in needed if not is_given(spec, name, request)]
                if not unused:
                    continue
                text = (
                    f"no container gets the request {listed(sorted(unused))}; remove it from the "
                    "template, or name the claim without a request in resources.claims"
                )
                yield Remark(Code.UNUSED_CLAIM, f"resourceClaims[{number}]", text)

    def _for_containers(self, claim: _Named, source: Source) -> set[str]:
        """Returns the names of the requests whose devices a container has to name."""
        names = set()
        _, _, devices = devices_of(claim)
        for request in devices.requests:
            for exact in filter(None, (request.exactly, *request.first_available)):
                device_class = self._tree.device_class(exact.device_class_name, source)
                selectors = (
                    *exact.selectors,
                    *(device_class.spec.selectors if device_class else ()),
                )
                words = [exact.device_class_name, *(item.expression or "" for item in selectors)]
                if not any(map(NETWORK.search, words)):
                    names.add(request.name)
        return names

    def _find(
        self, field: str, name: str, namespace: str, source: Source
    ) -> tuple[int, Sequence[_Named]]:
        """Returns the nearest claims or templates of this name, as :meth:`Nearest.find` does.

        An object without a namespace gets that of ``kubectl --namespace``, or of kustomize.
        """
        namespaces = (namespace, "") if namespace else ("", None)
        results = (self._named.find((field, name, space), source) for space in namespaces)
        return max(results, key=lambda pair: pair[0])

    def _resolve(
        self, field: str, name: str, namespace: str, source: Source
    ) -> tuple[Sequence[_Named], str]:
        """Returns the objects that the name can mean, or else what is wrong with it.

        The result is a pair of the objects and a message. Both are empty if the object is not among
        the files, but may exist elsewhere.
        """
        if field == _TEMPLATE and name in self._generated:
            return (), ""
        other_field = _CLAIM if field == _TEMPLATE else _TEMPLATE
        closeness, matches = self._find(field, name, namespace, source)
        # ``closeness`` counts the path parts that the objects share with the pod's file, and is -1
        # without a match. Those in or below its folder are near enough, and for a named file all
        # are.
        same_folder = len(source.path) - 1 if source.in_tree else 0
        if closeness >= same_folder:
            return matches, ""
        other_closeness, _ = self._find(other_field, name, namespace, source)
        if other_closeness > closeness:
            return (
                (),
                f"{name!r} is a {_KINDS[other_field]}, not a {_KINDS[field]}; use {other_field}",
            )
        if matches:
            return matches, ""
        return (), self._missing(field, name, namespace, source, same_folder)

    def _missing(
        self, field: str, name: str, namespace: str, source: Source, same_folder: int
    ) -> str:
        """Returns the message for a name that was not found, or "" if it may exist elsewhere.

        ``same_folder`` is the number of path parts that the pod's file shares with those beside it.
        """
        closeness, matches = self._named.find((field, name, None), source)
        if closeness >= same_folder:
            other_namespace = matches[0].metadata.namespace
            return f"{name!r} is in namespace {other_namespace!r}, but the pod is in {namespace!r}"
        names = self._names.get((source.group, field, namespace), set())
        if names and (not source.in_tree or typos.meant(name, names)):
            hint = _hint(name, names)
            if not hint and len(names) <= typos.COMPARED_MAX:
                renamed = renamed_hint(name, names)
                if renamed:
                    hint = f"; {renamed}"
            return f"{name!r} is not in the given files{hint}"
        return ""

    def _counted_twice(
        self,
        path: str,
        resources: Mapping[str, Any],
        claims: Mapping[str, Sequence[_Named]],
        source: Source,
    ) -> Iterator[Remark]:
        """Warns if a container requests a node resource that its claim already needs."""
        requested = {*resources.get("requests", ()), *resources.get("limits", ())}
        for name in (used.get("name", "") for used in resources.get("claims", ())):
            needs = [self._needs(claim, source) for claim in claims.get(name, ())]
            if not needs:
                continue
            for resource in sorted(requested.intersection(*needs)):
                field = "requests" if resource in resources.get("requests", ()) else "limits"
                yield Remark(
                    Code.COUNTED_TWICE,
                    f"{path}.{field}[{resource}]",
                    f"claim {name!r} already requests {resource}; request here only what the "
                    "container needs in addition",
                )

    def _needs(self, claim: _Named, source: Source) -> set[str]:
        """Returns the resources of the node, such as cpu, that the devices of a claim need."""
        by_driver = self._tree.examples(source).node_resources
        resources: set[str] = set()
        minor = self._tree.minor
        _, _, devices = devices_of(claim)
        for _, request in requests_of("", devices):
            if request.admin_access and behaviours.ADMIN_ACCESS_CONSUMES_NOTHING.applies_to(minor):
                continue
            device_class = self._tree.device_class(request.device_class_name, source)
            if not device_class:
                continue
            for selector in device_class.spec.selectors:
                if match := DRIVER_ONLY.fullmatch(selector.expression or ""):
                    resources |= by_driver.get(match[2], set())
        return resources


def never_allocated(spec: Mapping[str, Any]) -> Iterator[Remark]:
    """Warns about each claim template in the decoded spec of a pod that sets ``nodeName``."""
    for entry in spec.get("resourceClaims", ()):
        if entry.get(_TEMPLATE):
            text = (
                f"it bypasses the scheduler, so nothing allocates claim {entry.get('name')!r}; "
                "use a nodeSelector with kubernetes.io/hostname"
            )
            yield Remark(Code.NEVER_ALLOCATED, "nodeName", text)


def generated_templates(data: Iterable[Mapping[str, Any]]) -> Iterator[str]:
    """Yields the names of templates that custom resources ask for, as a ComputeDomain does."""
    for obj in data:
        spec = obj.get("spec")
        if not isinstance(spec, Mapping):
            continue
        for part in (spec, *spec.values()):
            template = part.get("resourceClaimTemplate") if isinstance(part, Mapping) else None
            if isinstance(template, Mapping):
                yield str(template.get("name"))


def _unknown_requests(
    path: str, used: Iterable[Mapping[str, str]], claims: Mapping[str, Sequence[_Named]]
) -> Iterator[Remark]:
    """Warns if a container's ``resources.claims``, given as ``used``, names an unknown request."""
    for number, entry in enumerate(used):
        claim = entry.get("name", "")
        request = entry.get("request")
        names = {r.name for item in claims.get(claim, ()) for r in devices_of(item)[2].requests}
        if request and claim in claims and request not in names:
            text = f"claim {claim!r} has no request {request!r}{_hint(request, names)}"
            yield Remark(Code.UNKNOWN_REQUEST, f"{path}.claims[{number}].request", text)


def _hint(name: str, names: Collection[str]) -> str:
    if len(names) > typos.COMPARED_MAX:
        return ""
    similar = difflib.get_close_matches(name, names, 1)
    return f"; did you mean {similar[0]!r}?" if similar else ""
