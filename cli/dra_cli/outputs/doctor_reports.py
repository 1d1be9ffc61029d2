"""Formats the findings of ``dra doctor`` as text or JSON."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any, Final

from dra_cli.doctor.cluster import dropped_fields
from dra_cli.doctor.findings import Code, Finding, Severity
from dra_cli.doctor.view import ApiFacts
from dra_cli.terminal import Colored, Line
from dra_core.errors import counted

#: Maximum number of findings with the same code in the text output.
_PER_CODE_MAX: Final = 10
#: Findings that healthy clusters have too. The text lists them only if there are other findings.
_USUAL: Final = {Code.CLASS_EMPTY, Code.DEVICE_UNLISTED}
_ORDER: Final = list(Severity)
_COLORS: Final = {Severity.ERROR: "red", Severity.WARNING: "yellow"}


def lines(findings: Sequence[Finding], server: ApiFacts | None) -> Iterator[Line]:
    if server is not None:
        served = ", ".join(server.versions) or "no version"
        yield f"Kubernetes 1.{server.minor} serves {served} of resource.k8s.io"
    by_code = Counter(finding.code for finding in findings)
    if by_code.keys() <= _USUAL:
        notes = f"; -o json lists {counted(len(findings), 'note')} [{', '.join(by_code)}]"
        yield f"no problems{notes if findings else ''}"
        return
    seen: Counter[str] = Counter()
    for finding in sorted(findings, key=lambda item: (_ORDER.index(item.severity), item.code)):
        seen[finding.code] += 1
        if seen[finding.code] <= _PER_CODE_MAX:
            text = " ".join(finding.text.split())
            severity = Colored(finding.severity, _COLORS.get(finding.severity))
            yield severity, f": {finding.subject}: {text} [{finding.code}]"
            yield f"  fix: {finding.fix}"
        elif seen[finding.code] == by_code[finding.code]:
            omitted = by_code[finding.code] - _PER_CODE_MAX
            yield f"{omitted} more [{finding.code}]; -o json lists them"
    totals = Counter(finding.severity for finding in findings)
    yield ", ".join(_count(totals[item], item) for item in _ORDER if totals[item])


def _count(number: int, severity: Severity) -> str:
    return f"{number} {severity}{'' if number == 1 or severity is Severity.INFO else 's'}"


def to_json(
    findings: Sequence[Finding], server: ApiFacts | None, notices: Sequence[str]
) -> dict[str, Any]:
    report: dict[str, Any] = {
        "findings": [
            {
                "severity": finding.severity.value,
                "code": finding.code.value,
                "object": finding.subject,
                "text": finding.text,
                "fix": finding.fix,
            }
            for finding in findings
        ],
        "notChecked": list(notices),
    }
    if server is not None:
        report["server"] = {
            "kubernetes": f"1.{server.minor}",
            "versions": server.versions,
            "droppedFields": dropped_fields(server) if server.gates is not None else None,
        }
    return report
