"""Handles requests that create, read, update and delete objects.

:mod:`.server` handles watches and container logs.
"""

from __future__ import annotations

import dataclasses
from dataclasses import dataclass

from dra_sandbox.apiserver import deletion, kinds, lists, patching, statuses, views
from dra_sandbox.apiserver.deletion import DeleteOptions
from dra_sandbox.apiserver.discovery import Catalog
from dra_sandbox.apiserver.openapi import Types
from dra_sandbox.apiserver.registry import Registry, Target, UpdateFunction, WriteOptions
from dra_sandbox.apiserver.requests import Request, parse_body
from dra_sandbox.apiserver.schema import JSON, encode
from dra_sandbox.unsupported_workloads import WITHOUT_CONTROLLER, no_pods_warning


@dataclass(frozen=True, slots=True)
class Response:
    code: int
    body: bytes

    @classmethod
    def of(cls, value: JSON, code: int = 200) -> Response:
        return cls(code, encode(value))


class Endpoints:
    def __init__(self, catalog: Catalog, types: Types, registry: Registry) -> None:
        self._catalog = catalog
        self._types = types
        self._registry = registry

    def view(self, target: Target, request: Request) -> views.View:
        return views.negotiate(
            self._catalog, target.resource, request.accept, request.query, watch=request.is_watch
        )

    def handle(self, target: Target, request: Request) -> Response:
        match request.method:
            case "POST":
                return self._post(target, request)
            case "PUT":
                return self._put(target, request)
            case "PATCH":
                return self._patch(target, request)
            case "DELETE":
                return self._delete(target, request)
        view = self.view(target, request)
        if target.name:
            return Response(200, view.encode_one(self._registry.get(target)))
        return Response(200, view.encode_list(*lists.page(self._registry, target, request.query)))

    def _post(self, target: Target, request: Request) -> Response:
        if target.resource.namespaced and not target.namespace:
            raise statuses.bad_request("an empty namespace may not be set during creation")
        obj = self._decode(target, request)
        metadata = obj.get("metadata")
        if isinstance(metadata, dict) and metadata.get("resourceVersion"):
            detail = "resourceVersion should not be set on objects to be created"
            raise statuses.StatusError(500, "", detail)
        return self._create(target, obj, request, request.write_options())

    def _create(
        self, target: Target, obj: JSON, request: Request, options: WriteOptions
    ) -> Response:
        record = self._registry.create(self._stored(target), obj, options)
        if target.resource.group_resource in WITHOUT_CONTROLLER:
            request.warnings.append(no_pods_warning(target.resource.kind))
        request.warnings.extend(self._registry.warnings(target, record))
        return Response(201, self.view(target, request).encode_one(record))

    def _update(
        self, target: Target, change: UpdateFunction, request: Request, options: WriteOptions
    ) -> Response:
        record = self._registry.update(self._stored(target), change, options)
        request.warnings.extend(self._registry.warnings(target, record))
        return Response(200, self.view(target, request).encode_one(record))

    def _stored(self, target: Target) -> Target:
        return dataclasses.replace(target, resource=self._catalog.stored(target.resource))

    def _is_missing(self, target: Target) -> bool:
        return self._registry.store.get(target.resource.group_resource, target.key) is None

    def _put(self, target: Target, request: Request) -> Response:
        obj, options = self._decode(target, request), request.write_options()
        creates = kinds.created_by_update(target.resource) and not target.subresource
        if creates and self._is_missing(target):
            read = self._registry.normalize(self._stored(target), obj, options)
            if uid := read["metadata"].get("uid"):
                detail = f"Precondition failed: UID in precondition: {uid}, UID in object meta: "
                raise target.conflict(detail)
            return self._create(target, obj, request, options)
        self._registry.normalize(self._stored(target), obj, options)  # 400 and 422 precede 404
        return self._update(target, lambda _old: obj, request, options)

    def _patch(self, target: Target, request: Request) -> Response:
        if request.content_type == patching.APPLY:
            return self._apply(target, request)

        def change(old: JSON) -> JSON:
            old = views.from_stored(target.resource, old)
            new = patching.patched(self._types, target, old, request.body, request.content_type)
            new = self._without_unknown_fields(target, new, request, patched=True)
            return views.to_stored(target.resource, new)

        options = dataclasses.replace(request.write_options(), patched=True)
        return self._update(target, change, request, options)

    def _apply(self, target: Target, request: Request) -> Response:
        if not request.query.get("fieldManager"):
            detail = "fieldManager: Required value: is required for apply patch"
            raise statuses.invalid_options("PatchOptions", detail)
        config = parse_body(request.body, applied=True)
        options = dataclasses.replace(request.write_options(), applied=True)
        if not target.subresource and self._is_missing(target):
            new = patching.applied(self._types, target, None, config, options)
            return self._create(target, new, request, options)
        return self._update(
            target,
            lambda live: patching.applied(self._types, target, live, config, options),
            request,
            options,
        )

    def _delete(self, target: Target, request: Request) -> Response:
        body = request.decode(self._types) if request.body else dict(request.query)
        options = DeleteOptions.of(body)
        view = self.view(target, request)
        if not target.name:
            records, metadata = lists.page(self._registry, target, request.query)
            deleted = deletion.delete_all(self._registry, target, records, options)
            return Response(200, view.encode_list(deleted, metadata))
        record, removed = deletion.delete(self._registry, target, options)
        if not removed or kinds.returns_deleted(target.resource):
            return Response(200, view.encode_one(record))
        group, plural = target.resource.group, target.resource.plural
        uid = record.decode()["metadata"]["uid"]
        details = {"name": target.name, "group": group, "kind": plural, "uid": uid}
        details = {key: value for key, value in details.items() if value}
        metadata = self._registry.version_of_removal(record)
        return Response.of(statuses.success(metadata=metadata, details=details))

    def _decode(self, target: Target, request: Request) -> JSON:
        obj, resource = request.decode(self._types), target.resource
        version = obj.get("apiVersion") or resource.api_version
        if version != resource.api_version or obj.get("kind", resource.kind) != resource.kind:
            given = f"{obj.get('kind', resource.kind)} of {version}"
            wanted = f"{resource.kind} of {resource.api_version}"
            raise statuses.bad_request(f"the body contains {given}, but the URL is for {wanted}")
        obj = {**obj, "kind": resource.kind, "apiVersion": resource.api_version}
        return views.to_stored(resource, self._without_unknown_fields(target, obj, request))

    def _without_unknown_fields(
        self, target: Target, obj: JSON, request: Request, *, patched: bool = False
    ) -> JSON:
        known, unknown = self._types.pruned(target.resource.gvk, obj)
        problems = [f'unknown field "{path}"' for path in unknown]
        if problems and request.validation == "Strict":
            error = f"strict decoding error: {', '.join(problems)}"
            resource = target.resource
            raise statuses.undecodable(resource.kind, resource.version, error, patched=patched)
        if request.validation == "Warn":
            request.warnings.extend(problems)
        return known
