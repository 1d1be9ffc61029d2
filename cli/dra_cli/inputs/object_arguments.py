"""Reads the names of objects and label selectors as people type them for kubectl."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Sequence
from typing import Final

import click

from dra_cli.inputs.cluster import Subject
from dra_core.wire import JSON, label_selectors
from dra_core.workloads import custom_workloads, workloads

_SHORT: Final = {
    "po": "Pod", "claim": "ResourceClaim", "claims": "ResourceClaim", "deploy": "Deployment",
    "sts": "StatefulSet", "rs": "ReplicaSet", "ds": "DaemonSet", "cj": "CronJob",
    "lws": "LeaderWorkerSet",
}  # fmt: skip
_KINDS: Final = _SHORT | {
    kind.lower() + ending: kind
    for kind in ("Pod", "ResourceClaim", *workloads.KINDS, *custom_workloads.BY_NAME)
    for ending in ("", "s")
}
_GROUPS: Final = (
    *("apps", "batch", "resource.k8s.io"),
    *(api.partition("/")[0] for api, _ in custom_workloads.KINDS),
)
#: Added to the "not found" error for ``X/NAME``, in case X was meant as a kind.
_OTHER_KIND: Final = (
    "; if {!r} is a kind and not a namespace, select its pods with -l LABELS: that kind is not "
    "supported, unless the object has a Kueue Workload"
)


def kind_of(word: str) -> str | None:
    """Returns the supported kind that a word such as ``deploy`` means, or None.

    Accepts what ``kubectl get -o name`` prints, too, such as ``deployment.apps``.
    """
    name, _, group = word.lower().partition(".")
    is_known_group = re.fullmatch(rf"(v\d\w*\.?)?({'|'.join(map(re.escape, _GROUPS))})?", group)
    return _KINDS.get(name) if is_known_group else None


def parse(words: Sequence[str]) -> Iterator[Subject]:
    """Yields the objects that the arguments name. Their namespace is "" unless it is given."""
    kind = kind_of(words[0]) if words else None
    if kind and kind != "Pod" and len(words) == 1:
        raise click.UsageError(f"the name of the {words[0]} is missing")
    names = words[1:] if kind else words
    for word in names:
        parts = word.split("/")
        prefix_kind = kind_of(parts[0]) if len(parts) > 1 else None
        if kind and len(parts) == 2 and prefix_kind != kind:
            prefix_kind = None  # in "pod job/a", job is a namespace
        *namespace, name = parts[1:] if prefix_kind else parts
        if not name:
            raise click.UsageError(f"the name of the {parts[0]} is missing")
        if len(namespace) > 1 or not all(map(_is_name, parts)) or "." in "".join(namespace):
            raise click.UsageError(
                f"unknown object {word!r}; use pod/NAME, NAMESPACE/NAME, claim/NAME, or a workload "
                "such as deployment/NAME or job/NAME; other kinds are not supported"
            )
        if len(parts) == 1 and not kind and len(words) > 1:
            raise click.UsageError(_kind_missing(words))
        not_found_hint = ""
        if namespace and not (prefix_kind or kind):
            not_found_hint = _OTHER_KIND.format(*namespace)
        as_pod = None
        if prefix_kind in custom_workloads.BY_NAME and not namespace and parts[0].isalpha():
            as_pod = Subject("Pod", parts[0], name)
        yield Subject(
            prefix_kind or kind or "Pod", "".join(namespace), name, not_found_hint, as_pod
        )


def _kind_missing(words: Sequence[str]) -> str:
    """Returns the error message for several names without a kind.

    Only a single name stands for a pod: the first of several could be a mistyped kind.
    """
    if any("/" in word for word in words):
        named = [word if "/" in word else f"pod/{word}" for word in words]
        return (
            f"each of several names needs its kind; for pods, use: dra explain {shlex.join(named)}"
        )
    return (
        f"{words[0]!r} is not a supported kind, such as pod, claim, deployment or job; to explain "
        f"several pods, use: dra explain pod {shlex.join(words)}"
    )


def _is_name(text: str) -> bool:
    return bool(re.fullmatch(r"\w[\w.:-]*", text))


def label_selector(text: str) -> JSON:
    """Converts the value of ``-l`` to a LabelSelector."""
    try:
        return label_selectors.parse(text)
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="-l") from error
