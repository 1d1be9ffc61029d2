"""Validation of DeviceClasses: create and update."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from dra_core import formats
from dra_core.schema import types
from dra_core.schema.servers import Server
from dra_core.validation import configurations, gates, metadata, version_134, version_138
from dra_core.validation.problems import Path, Problem, Problems, check_items, invalid, unique

KIND: Final = "DeviceClass"
CONFIG_MAX: Final = 32
_SPEC: Final = Path("spec")

Object = Mapping[str, Any]


def validate_create(device_class: Object, server: Server) -> list[Problem]:
    if wrong := gates.wrong_types(KIND, device_class, server=server):
        return wrong
    spec = gates.drop_disabled(KIND, device_class, None, server)["spec"]
    meta = gates.metadata_of(device_class)
    return unique([*_metadata(meta, server), *_spec(spec, server)])


def validate_update(new: Object, old: Object, server: Server) -> list[Problem]:
    """Validates an update of a DeviceClass.

    After Kubernetes 1.34, the size of opaque parameters is checked only if ``config`` has changed.
    """
    if wrong := gates.wrong_types(KIND, new, old, server=server):
        return wrong
    spec = gates.drop_disabled(KIND, new, old, server)["spec"]
    before = gates.read(KIND, old, server)[0]["spec"]
    meta = gates.metadata_of(new)

    def unchanged(name: str) -> bool:
        shape = types.DEVICE_CLASS_SPEC.fields[name].shape
        same = gates.equal(shape, spec.get(name), before.get(name), server)
        return same and not version_134.applies(server)  # 1.34 validates it like a new object

    return unique(
        [
            *_metadata(meta, server),
            *metadata.updated_metadata(meta, gates.metadata_of(old), server),
            *_spec(
                spec,
                server,
                same_selectors=unchanged("selectors"),
                trusted_config=unchanged("config"),
            ),
        ]
    )


def _metadata(meta: Object, server: Server) -> list[Problem]:
    """Validates the metadata of a DeviceClass.

    After Kubernetes 1.34, the error for an invalid ``generateName`` is reported only on ``name``.
    """
    found = metadata.created_metadata(dict(meta), server)
    return [p for p in found if p.field != "metadata.generateName" or version_134.applies(server)]


def _spec(
    spec: Object, server: Server, *, same_selectors: bool = False, trusted_config: bool = False
) -> Problems:
    yield from configurations.selectors(
        spec.get("selectors", ()), _SPEC.child("selectors"), server, unchanged=same_selectors
    )
    yield from check_items(
        spec.get("config", ()),
        _SPEC.child("config"),
        lambda config, path: configurations.opaque(config, path, trusted=trusted_config),
        CONFIG_MAX,
    )
    if "extendedResourceRequest" in spec:
        at = _SPEC.child("extendedResourceRequest")
        yield from version_138.requested(spec["extendedResourceRequest"], at)
    name = spec.get("extendedResourceName")
    if name is not None and not is_extended_resource(name):
        rule = "is not a valid extended resource: use '<domain>/<name>' outside of kubernetes.io"
        yield invalid(_SPEC.child("extendedResourceName"), name, rule)


def is_extended_resource(name: str) -> bool:
    """Returns whether a DeviceClass can have this extended resource name.

    Quotas add the prefix ``requests.``, and the result must be a valid label key too.
    """
    native = "/" not in name or "kubernetes.io/" in name
    return (
        not native and not name.startswith("requests.") and formats.is_label_key(f"requests.{name}")
    )
