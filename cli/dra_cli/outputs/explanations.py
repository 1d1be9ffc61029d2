"""Formats the result of ``dra explain`` as indented text or JSON."""

from __future__ import annotations

import textwrap
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import yaml

from dra_core.allocation.reasons import Code, Finding, cause_of
from dra_core.pending.other_factors import codes
from dra_core.wire.pods import claim_names


def lines(finding: Finding, depth: int = 0) -> Iterator[str]:
    yield "  " * depth + " ".join(finding.text.split())
    yield from details(finding.details, depth + 1, said=finding.summary)


def details(findings: Sequence[Finding], depth: int, said: str = "") -> Iterator[str]:
    """Yields the indented lines of the findings.

    ``said`` is a sentence that is already printed, and is not repeated. If the findings name a
    cause, the requests that fit are left out.
    """
    is_blocked = bool(cause_of(findings))
    for finding in findings:
        if finding.text == said:
            yield from details(finding.details, depth)
        elif not (is_blocked and finding.code is Code.FITS):
            yield from lines(finding, depth)


def how_to_apply(finding: Finding, pods: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    """Yields hints on how to apply the changes that ``dra explain`` suggests for these pods.

    The requests of a claim are immutable, so the hint names the claim or template to recreate.
    """
    sources = dict(pair for pod in pods for pair in _claim_sources(pod))
    changed = dict.fromkeys(filter(None, map(sources.get, _changed_claims(finding))))
    if changed and finding.code is Code.PODS:
        yield "with Helm or kubectl apply, a claim or template with other requests needs a new name"
    for name in changed:
        yield f"changes were only simulated; to apply one, recreate {name} and the pod"
    for command in dict.fromkeys(_rollout_commands(finding)):
        yield f"to let the update go on: {command}"
    if Code.STRATEGY_CHANGE in codes([finding]):
        yield "set the same in your chart or manifest, or the next apply may undo it or conflict"
    for detail in finding.details:
        if detail.code is Code.EXTENDED_RESOURCE_DROPPED and "template" in detail.facts:
            yield from _claim_instead(detail.facts)


def _claim_sources(pod: Mapping[str, Any]) -> Iterator[tuple[object, str]]:
    """Yields the name of each claim in findings, and the object that has its requests."""
    names = claim_names(pod)
    for entry in pod["spec"].get("resourceClaims") or []:
        name = names.get(entry["name"])
        if template := entry.get("resourceClaimTemplateName"):
            yield name or f"from template {template}", f"ResourceClaimTemplate {template}"
        else:
            yield name, f"ResourceClaim {name}"


def _rollout_commands(finding: Finding) -> Iterator[str]:
    """Yields the command of the first suggested fix for each stalled rollout."""
    if finding.code is Code.ROLLOUT_HANGS:
        yield from (fix.facts["command"] for fix in finding.details[:1] if "command" in fix.facts)
    for detail in finding.details:
        yield from _rollout_commands(detail)


def _claim_instead(facts: Mapping[str, Any]) -> Iterator[str]:
    """Yields instructions for replacing an extended resource by a claim."""
    name = facts["template"]["metadata"]["name"]
    template = textwrap.indent(yaml.safe_dump(facts["template"], sort_keys=False), "    ")
    yield from ("", "apply this template:", "", *template.split("\n"))
    yield from (f"and in the pod, replace {facts['resource']} by the claim:", "")
    yield f"    resourceClaims: [{{name: {name}, resourceClaimTemplateName: {name}}}]  # in spec"
    yield f"    resources: {{claims: [{{name: {name}}}]}}  # in the container"


def _changed_claims(finding: Finding) -> Iterator[object]:
    if finding.code is Code.CHANGE:
        yield finding.facts["claim"]
    if finding.code is Code.POD_CHANGE:
        yield from finding.facts["claims"]
    for detail in finding.details:
        yield from _changed_claims(detail)


def to_json(finding: Finding) -> dict[str, Any]:
    return {
        "code": finding.code.value,
        "text": finding.text,
        **({"cause": finding.summary} if finding.summary else {}),
        "facts": dict(finding.facts),
        "details": [to_json(detail) for detail in finding.details],
    }
