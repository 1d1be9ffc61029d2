"""Creates, updates and reads objects, with the checks of kube-apiserver in the same order.

All functions here are synchronous, so no other request can change the store while one of them runs.
"""

from __future__ import annotations

import secrets
import uuid
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from dra_core.schema import behaviours
from dra_core.schema.servers import Server
from dra_core.validation import gates
from dra_core.validation.problems import Path, invalid
from dra_core.wire.codec import dropped_fields
from dra_sandbox.apiserver import kinds, pods, statuses, validation
from dra_sandbox.apiserver.canonical import WrongType
from dra_sandbox.apiserver.defaults import now
from dra_sandbox.apiserver.discovery import GroupResource, Resource
from dra_sandbox.apiserver.openapi import Types
from dra_sandbox.apiserver.patches import apply
from dra_sandbox.apiserver.schema import JSON
from dra_sandbox.apiserver.store import Collection, Record, Store

EVENTS: Final[GroupResource] = ("", "events")
NAMESPACES: Final[GroupResource] = ("", "namespaces")
PODS: Final[GroupResource] = ("", "pods")
_ADMIN_LABEL: Final = "resource.kubernetes.io/admin-access"
#: Characters of generated names: no vowels, which could form words.
_SUFFIX: Final = "bcdfghjklmnpqrstvwxz2456789"
_NAME_ATTEMPTS: Final = 8
#: An update without these fields keeps their values, but their field managers lose them.
_DELETION_FIELDS: Final = frozenset({"deletionTimestamp", "deletionGracePeriodSeconds"})
#: Metadata of a new object that only the server sets.
_SYSTEM_FIELDS: Final = (
    "creationTimestamp", "deletionGracePeriodSeconds", "deletionTimestamp", "selfLink", "uid",
)  # fmt: skip
_OUTDATED: Final = (
    "the object has been modified; please apply your changes to the latest version and try again"
)

#: Gets the stored object, which it may modify, and returns the new object.
UpdateFunction = Callable[[JSON], JSON]


@dataclass(frozen=True, slots=True)
class Target:
    """Identifies the object in the URL of a request. ``name`` is empty for a collection."""

    resource: Resource
    namespace: str = ""
    name: str = ""
    subresource: str = ""

    @property
    def key(self) -> tuple[str, str]:
        return self.namespace, self.name

    def conflict(self, detail: str) -> statuses.StatusError:
        return statuses.conflict(self.resource.group, self.resource.plural, self.name, detail)


@dataclass(frozen=True, slots=True)
class WriteOptions:
    manager: str = "unknown"
    dry_run: bool = False
    force: bool = False
    #: Whether the object comes from server-side apply, and already has ``managedFields``.
    applied: bool = False
    #: Whether the object comes from a patch. Error messages then say so.
    patched: bool = False


class Registry:
    def __init__(self, store: Store, server: Server, types: Types) -> None:
        self.store = store
        self._server = server
        self._types = types
        #: Which fields were dropped from ResourceSlices. A driver may say that only in its log.
        self.trimmed_slices: deque[str] = deque(maxlen=20)

    def collection(self, resource: Resource) -> Collection:
        return self.store.collection(resource.group_resource)

    def get(self, target: Target) -> Record:
        """Returns a stored object. Raises StatusError (404) if it does not exist."""
        record = self.store.get(target.resource.group_resource, target.key)
        if record is None:
            raise statuses.not_found(target.resource.group, target.resource.plural, target.name)
        return record

    def create(self, target: Target, obj: JSON, options: WriteOptions) -> Record:
        """Store a new object. Raises StatusError if it is invalid or already exists."""
        resource = target.resource
        obj = self.normalize(target, obj, options)
        metadata = obj["metadata"]
        for name in _SYSTEM_FIELDS:
            metadata.pop(name, None)
        generated = not metadata.get("name") and bool(metadata.get("generateName"))
        if generated:
            metadata["name"] = self._generate_name(target, metadata["generateName"][:58])
        if resource.namespaced:
            self._check_namespace(target, metadata.get("name", ""))
        metadata |= {"uid": str(uuid.uuid4()), "creationTimestamp": now()}
        kinds.reset_status(resource, obj, self._types.empty(resource.gvk))
        obj = self._with_managed_fields(target, obj, None, options)
        kinds.prepare_create(resource, obj)
        if resource.group_resource == PODS:
            pods.admit(self.store, obj, None, self._server)
        new = self._validated(target, obj, None, options)
        key = metadata["namespace"] if resource.namespaced else "", metadata["name"]
        if self.store.get(resource.group_resource, key) is not None:
            raise statuses.already_exists(
                resource.group, resource.plural, key[1], generated=generated
            )
        return self.write(resource.group_resource, new, dry_run=options.dry_run)

    def _generate_name(self, target: Target, prefix: str) -> str:
        names = (prefix + _random_suffix() for _ in range(_NAME_ATTEMPTS))
        resource, namespace = target.resource.group_resource, target.namespace
        free = (name for name in names if self.store.get(resource, (namespace, name)) is None)
        return next(free, prefix + _random_suffix())

    def update(self, target: Target, change: UpdateFunction, options: WriteOptions) -> Record:
        """Replace a stored object with the result of the function ``change``.

        Raises StatusError if the object does not exist, or if the result is invalid or has an old
        resourceVersion.
        """
        resource, record = target.resource, self.get(target)
        kind = {"kind": resource.kind, "apiVersion": resource.api_version}
        old = {**kind, **record.decode()}
        new = self.normalize(target, {**change({**kind, **record.decode()}), **kind}, options)
        self._check_identity(target, new, old, options)
        omitted = (old["metadata"].keys() - new["metadata"].keys()) & _DELETION_FIELDS
        kinds.prepare_update(resource, target.subresource, new, old)
        kept = {name: new["metadata"].pop(name) for name in omitted}
        new = self._with_managed_fields(target, new, old, options)
        new["metadata"] |= kept
        if resource.group_resource == PODS and not target.subresource:
            pods.admit(self.store, new, old, self._server)
        new = self._validated(target, new, old, options)
        kinds.count_generation(resource, new, old)
        if new == old:
            return record
        if _completes_deletion(resource, new, old):
            # The update itself is never stored: watches get the previous object.
            removed = self.remove(resource.group_resource, old, dry_run=options.dry_run)
            new["metadata"] |= self.version_of_removal(removed)
            return self.store.preview(resource.group_resource, new)
        return self.write(resource.group_resource, new, dry_run=options.dry_run)

    def normalize(self, target: Target, obj: JSON, options: WriteOptions) -> JSON:
        """Returns the object with defaults and without unknown fields.

        Raises StatusError if the object is malformed or does not match the path of the request.
        """
        try:
            read = self._types.canonical(target.resource.gvk, obj)
        except WrongType as error:
            resource = target.resource
            raise statuses.undecodable(
                resource.kind, resource.version, str(error), patched=options.patched
            ) from error
        metadata = read["metadata"]
        name, namespace = metadata.get("name", ""), metadata.pop("namespace", target.namespace)
        if target.name and name != target.name:
            raise statuses.bad_request(
                f"the name of the object ({name}) does not match the name on the URL "
                f"({target.name})"
            )
        if target.resource.namespaced:
            if namespace != target.namespace:
                raise statuses.bad_request(
                    "the namespace of the provided object does not match the namespace sent on the "
                    "request"
                )
            metadata["namespace"] = namespace
        return read

    def _with_managed_fields(
        self, target: Target, new: JSON, old: JSON | None, options: WriteOptions
    ) -> JSON:
        if options.applied:
            return new
        return apply.update(
            self._types,
            target.resource.gvk,
            old,
            new,
            options.manager,
            subresource=target.subresource,
            now=now(),
        )

    def _validated(
        self, target: Target, new: JSON, old: JSON | None, options: WriteOptions
    ) -> JSON:
        namespace = self.store.get(NAMESPACES, ("", target.namespace))
        valid = validation.validated(
            target.resource,
            new,
            old,
            server=self._server,
            subresource=target.subresource,
            admin_namespace=bool(namespace and namespace.labels.get(_ADMIN_LABEL) == "true"),
            now=now(),
        )
        if target.resource.kind == "ResourceSlice" and not options.dry_run:
            self._note_dropped_fields(new, valid)
        return self._types.stored(target.resource.gvk, valid)

    def _note_dropped_fields(self, sent: JSON, stored: JSON) -> None:
        fields = sorted(set(dropped_fields(sent["spec"], stored["spec"], "spec")))
        if not fields:
            return
        needed = gates.used_by(sent, self._server) - gates.used_by(stored, self._server)
        if needed:
            self.trimmed_slices.append(
                f"the API server drops {', '.join(fields)}; turn on the feature gate "
                f"{' and '.join(sorted(needed))}"
            )

    def write(self, resource: GroupResource, obj: JSON, *, dry_run: bool = False) -> Record:
        """Store an object without any checks."""
        return (self.store.preview if dry_run else self.store.write)(resource, obj)

    def remove(self, resource: GroupResource, obj: JSON, *, dry_run: bool = False) -> Record:
        """Remove an object without any checks."""
        return (self.store.preview if dry_run else self.store.delete)(resource, obj)

    def warnings(self, target: Target, written: Record) -> list[str]:
        """Returns what a client is told about an object that it has written."""
        if target.resource.kind != "DeviceTaintRule" or target.subresource:
            return []
        if not behaviours.WARNS_OF_EMPTY_SELECTOR.applies_to(self._server.minor):
            return []
        if written.decode()["spec"].get("deviceSelector") != {}:
            return []
        return ["spec.deviceSelector: an empty selector taints all devices; say so with all: true"]

    def version_of_removal(self, removed: Record) -> JSON:
        """Returns the metadata that tells a client when its request has removed an object."""
        if not behaviours.REMOVAL_RETURNS_ITS_VERSION.applies_to(self._server.minor):
            return {}
        return {"resourceVersion": removed.decode()["metadata"]["resourceVersion"]}

    def _check_namespace(self, target: Target, name: str) -> None:
        namespace = self.store.get(NAMESPACES, ("", target.namespace))
        if namespace is None:
            raise statuses.not_found("", "namespaces", target.namespace)
        if namespace.fields["status.phase"] == "Terminating":
            detail = "unable to create new content in namespace {} because it is being terminated"
            cause = {
                "reason": "NamespaceTerminating",
                "message": f"namespace {target.namespace} is being terminated",
                "field": "metadata.namespace",
            }
            group, plural = target.resource.group, target.resource.plural
            raise statuses.forbidden(
                group, plural, name, detail.format(target.namespace), causes=[cause]
            )

    def _check_identity(self, target: Target, new: JSON, old: JSON, options: WriteOptions) -> None:
        metadata, before = new["metadata"], old["metadata"]
        uid = metadata.setdefault("uid", before["uid"])
        if uid != before["uid"] and not (options.patched or options.applied):
            detail = f"Precondition failed: UID in precondition: {uid}, UID in object meta: "
            raise target.conflict(detail + before["uid"])
        if uid != before["uid"] and target.subresource:
            raise _invalid(target, "metadata.uid", uid, "cannot be changed")
        version = metadata.get("resourceVersion")
        if not version and kinds.needs_version(target.resource):
            raise _invalid(target, "metadata.resourceVersion", "", "must be set for an update")
        if version and version != before["resourceVersion"]:
            raise target.conflict(_OUTDATED)
        metadata["resourceVersion"] = before["resourceVersion"]


def _invalid(target: Target, field: str, value: str, detail: str) -> statuses.StatusError:
    resource, problem = target.resource, invalid(Path(field), value, detail)
    return statuses.invalid(resource.group, resource.kind, target.name, [problem])


def _completes_deletion(resource: Resource, new: JSON, old: JSON) -> bool:
    before = old["metadata"]
    if "deletionTimestamp" not in before or before.get("deletionGracePeriodSeconds"):
        return False
    if resource.group_resource == NAMESPACES and (new.get("spec") or {}).get("finalizers"):
        return False
    return not new["metadata"].get("finalizers")


def _random_suffix() -> str:
    return "".join(secrets.choice(_SUFFIX) for _ in range(5))
