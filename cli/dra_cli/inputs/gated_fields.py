"""Drops the fields of manifests that the cluster's API server is known to drop."""

from __future__ import annotations

import functools
import json
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from dra_cli.inputs import api_facts, servers
from dra_core import wire
from dra_core.allocation.allocator.gates import EXTENDED
from dra_core.cluster.snapshot import ClusterSnapshot, key_of
from dra_core.errors import InvalidValue, listed
from dra_core.schema.servers import GATES, Server, nearest
from dra_core.validation import gates, unknown_fields
from dra_core.wire import JSON, versions
from dra_service.kube.snapshots import Notice

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient

_CLAIM_KINDS: Final = ("ResourceClaim", "ResourceClaimTemplate")


def set_server_gates(
    cluster: ClusterSnapshot, client: ApiClient | None, version: str | None, feature_gates: str
) -> None:
    """Lets the snapshot look up the API server's gates when they are first needed.

    What ``--kubernetes-version`` or ``--feature-gates`` covers is not taken from the cluster.
    """
    recorded = cluster.server_gates

    @functools.cache
    def read() -> Mapping[str, bool]:
        states: dict[str, bool] = {}
        if client and not version:
            states.update(api_facts.read_gates(client, lambda _: None) or {})
        elif not version:
            states.update(recorded())
        for gate, is_enabled in servers.parse_gates(feature_gates).items():
            if is_enabled:
                states[gate] = True
            else:
                states.pop(gate, None)  # the simulated scheduler sees the field, and refuses it
        return states

    cluster.server_gates = read


def as_stored(manifest: Mapping[str, Any], cluster: ClusterSnapshot, notice: Notice) -> JSON:
    """Returns a manifest as the API server would store it, and names each gate that changes it."""
    minor = nearest(cluster.minor)
    all_enabled = dict.fromkeys(GATES[minor], True)
    needed = _needed_gates(manifest, Server(minor))
    disabled = [gate for gate in needed if cluster.server_gates().get(gate) is False]
    if not disabled:
        return dict(manifest)
    kind = manifest["kind"]
    item = wire.to_v1(manifest)
    old, _ = gates.read(kind, _stored(item, cluster), Server(minor))
    for gate in disabled:
        kept = json.loads(json.dumps(item))  # unlike deepcopy, this separates YAML aliases
        gates.drop_gated_fields(kind, kept, old, Server(minor, all_enabled | {gate: False}))
        if paths := sorted(set(wire.dropped_fields(item["spec"], kept["spec"]))):
            metadata = item.get("metadata") or {}
            name = metadata.get("name") or metadata.get("generateName")
            notice(
                f"{kind} {name}: the API server would drop {listed(paths)}, because the feature "
                f"gate {gate} is disabled"
            )
            cluster.drops_extended_resources |= gate == EXTENDED
        item = kept
    return versions.from_v1(item, versions.version_of(manifest))


def drop_from_claims(cluster: ClusterSnapshot, notice: Notice) -> None:
    """Applies :func:`as_stored` to the claims and templates that were read from manifests."""
    if not cluster.header:
        return
    for kind in _CLAIM_KINDS:
        for item in list(cluster.objects.get(kind, {}).values()):
            if not item["metadata"].get("uid") and not item.get("status"):
                cluster.change("MODIFIED", as_stored(item, cluster, notice))


def _needed_gates(manifest: Mapping[str, Any], server: Server) -> list[str]:
    """Returns the feature gates that the fields of a claim, template or class need.

    A malformed manifest needs none, so that its errors are still reported.
    """
    if manifest.get("kind") not in (*_CLAIM_KINDS, "DeviceClass"):
        return []
    try:
        item = wire.to_v1(manifest)
    except InvalidValue:
        return []
    if gates.wrong_types(item["kind"], item, server=server):
        return []
    _, unknown = unknown_fields.without_unknown(manifest, server)
    if unknown:
        return []
    return sorted(gates.used_by(item, server))


def _stored(item: JSON, cluster: ClusterSnapshot) -> JSON:
    """Returns the object that a manifest would update, or {}.

    The API server does not drop a gated field that this object already uses.
    """
    namespace, name = key_of(item)
    if item["kind"] == "DeviceClass":
        return wire.write(cluster.classes[name]) if name in cluster.classes else {}
    stored = cluster.find(item["kind"], namespace, name)
    return wire.to_v1(stored) if stored and stored["metadata"].get("uid") else {}
