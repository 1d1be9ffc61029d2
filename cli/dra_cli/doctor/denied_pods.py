"""The check of ``dra doctor`` for pods whose claim an admission policy or a webhook denies."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator

from dra_cli.doctor import waiting_pods
from dra_cli.doctor.findings import Code, Finding
from dra_cli.doctor.view import View
from dra_core.cluster.snapshot import Key, key_of
from dra_core.errors import listed
from dra_core.workloads import denied_claims


def by_policy(view: View) -> Iterator[Finding]:
    """Reports each policy or webhook once, however many pods, namespaces and bindings it has."""
    denials_by_policy: dict[str, dict[Key, str]] = defaultdict(dict)
    for pod in waiting_pods.unscheduled(view):
        if denial := denied_claims.denial(pod, view.cluster):
            denials_by_policy[_policy_in(denial)][key_of(pod)] = denial
    for policy, denials in sorted(denials_by_policy.items()):
        keys = sorted(denials)
        pods = ["/".join(key) for key in keys]
        text = (
            f"denies the claims of waiting pods: {listed(pods)}; "
            f"for {pods[0]}, Kubernetes reports: {denials[keys[0]]}"
        )
        yield Finding(Code.CLAIM_DENIED, policy, text)


def _policy_in(denial: str) -> str:
    """Returns the kind and the quoted name with which a denial begins, without the quotes."""
    kind, name, _ = re.split("['\"]", denial, maxsplit=2)
    return kind + name
