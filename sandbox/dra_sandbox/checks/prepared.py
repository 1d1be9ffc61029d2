"""A driver's answer for a claim, and what it gives to each container."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from dra_core.errors import listed
from dra_sandbox import containers
from dra_sandbox.checks import traces
from dra_sandbox.checks.claims import Claim
from dra_sandbox.checks.outcomes import CallFailed
from dra_sandbox.containers import Container, Edits
from dra_sandbox.kubelet.direct import Answer


@dataclass(frozen=True)
class Prepared:
    """A claim, and the node just after its ``prepare``."""

    claim: Claim
    answer: Sequence[Answer]
    #: What a container gets that names the whole claim.
    all_edits: Edits
    #: The host paths of its mounts that exist.
    sources: Collection[Path]
    #: What has appeared during the call, and the text files that have the claim's UID.
    created: Collection[Path]
    mounted: Counter[Path]
    mentions: Collection[Path]
    #: What the text files that the call has changed had in them before.
    replaced: Mapping[Path, bytes]

    @property
    def container(self) -> Container:
        return containers.container(self.all_edits)


def cdi_ids(answer: Sequence[Answer], request: str = "") -> list[str]:
    """Returns what the kubelet passes on for a container that names this request, or none."""
    found: list[str] = []
    for device in answer:
        if not request or not device.requests or request in device.requests:
            found += device.cdi_ids
    return list(dict.fromkeys(found))


def check_answer(claim: Claim, answer: Sequence[Answer], call: str) -> None:
    for item in answer:
        results = [result for result in claim.results if item.stands_for(result)]
        name = f"{item.pool}/{item.device}{item.share and f' (share {item.share})'}"
        if not results:
            raise CallFailed(call, f"answers with device {name}, but the claim has {claim}")
        requests = {result.main_request for result in results}
        requests |= {result.request for result in results}
        if wrong := set(item.requests) - requests:
            raise CallFailed(call, f"gives device {name} to request {min(wrong)!r}, which lacks it")


def difference(before: Edits, after: Edits) -> str:
    """Returns how two containers differ; nothing if only the order of their edits does."""
    had = _contents(before)
    has = _contents(after)
    parts = []
    if had - has:
        parts.append(f"loses {listed(sorted(had - has))}")
    if has - had:
        parts.append(f"gains {listed(sorted(has - had))}")
    return f"a container {' and '.join(parts)}" if parts else ""


def _contents(edits: Edits) -> set[str]:
    container = containers.container(edits)
    found = {f"the variable {name}={value}" for name, value in container.env.items()}
    found |= {f"the group {group}" for group in container.groups}
    found |= {f"the hook {json.dumps(hook, sort_keys=True)}" for hook in container.hooks}
    for path, node in container.devices.items():
        access = "".join(sorted(node.get("permissions") or "rwm"))
        found.add(f"the device node {path} ({traces.device_number(node)}, {access})")
    by_target = {}
    for item in edits:
        for mount in item.get("mounts") or ():
            path = mount["containerPath"]
            options = ",".join(sorted(mount.get("options") or ()))
            by_target[path] = f"the mount {path} from {mount['hostPath']} ({options})"
        for interface in item.get("netDevices") or ():
            found.add(f"the interface {interface['name']} from {interface['hostInterfaceName']}")
        if item.get("intelRdt"):
            by_target["intelRdt"] = f"intelRdt {json.dumps(item['intelRdt'], sort_keys=True)}"
    return found | set(by_target.values())
