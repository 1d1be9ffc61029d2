"""Words an explanation for readers who may see only the pods and claims of one namespace."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Final

from dra_core.allocation.reasons import Code, Finding
from dra_core.cluster.snapshot import ClusterSnapshot

#: NAMESPACE/NAME, but not the end of a longer name such as gpu.example.com/model.
_NAME: Final = re.compile(r"(?<![\w./-])(?P<namespace>[a-z0-9-]+)/[a-z0-9.-]*[a-z0-9]")
#: These findings describe another claim's pods in detail, so they are replaced as a whole.
_ABOUT_HOLDER: Final = {
    Code.CLAIM_LEFT_OVER: "a claim of another namespace holds devices for nobody",
    Code.HOLDER_TERMINATING: "a pod of another namespace is terminating, and still has devices",
}


def note(findings: Iterable[Finding], namespace: str, cluster: ClusterSnapshot) -> str:
    """Joins the texts of the findings, without the names of other namespaces' pods and claims."""
    kinds = ("Pod", "ResourceClaim")
    others = {key[0] for kind in kinds for key in cluster.objects.get(kind, {})} - {namespace}

    def hide(name: re.Match[str]) -> str:
        return "(in another namespace)" if name["namespace"] in others else name[0]

    return _NAME.sub(hide, "; ".join(_texts(findings, namespace)))


def _texts(findings: Iterable[Finding], namespace: str) -> Iterator[str]:
    for finding in findings:
        is_own = str(finding.facts.get("claim")).startswith(f"{namespace}/")
        if finding.code in _ABOUT_HOLDER and not is_own:
            yield _ABOUT_HOLDER[finding.code]
            continue
        yield finding.text
        yield from _texts(finding.details, namespace)
