"""Predicts whether evicting pods makes their Job fail, by the rules of the Job controller."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from dra_core.errors import counted, listed
from dra_core.wire import JSON
from dra_core.wire.pods import has_condition, status_of

#: The usual exit codes of an evicted container: after SIGTERM, and after SIGKILL.
_EXIT_CODES: Final = (143, 137)
#: The conditions of an evicted pod that has terminated, as type and status.
_POD_CONDITIONS: Final = (
    ("DisruptionTarget", "True"),
    ("Ready", "False"),
    ("ContainersReady", "False"),
)
#: With one of these conditions, the result of a Job is already decided.
_FINAL_CONDITIONS: Final = ("Failed", "FailureTarget", "Complete", "SuccessCriteriaMet")
_DEFAULT_BACKOFF_LIMIT: Final = 6
_INDEX: Final = "batch.kubernetes.io/job-completion-index"
_INDEX_FAILURES: Final = "batch.kubernetes.io/job-index-failure-count"
#: The annotations that the pods need to have for a correct prediction.
POD_ANNOTATIONS: Final = (_INDEX, _INDEX_FAILURES)


class JobFailure(NamedTuple):
    reason: str
    #: False if the result depends on the exit code of the containers.
    is_certain: bool


def failure_after_eviction(job: JSON, pods: Sequence[JSON]) -> JobFailure | None:
    """Returns why the Job fails if these pods of it are evicted, or None if it replaces them."""
    if any(has_condition(job, condition) for condition in _FINAL_CONDITIONS):
        return None
    reasons = [_failure_reason(job, pods, exit_code) for exit_code in _EXIT_CODES]
    for reason in reasons:
        if reason:
            return JobFailure(reason, is_certain=all(reasons))
    return None


def _failure_reason(job: JSON, pods: Sequence[JSON], exit_code: int) -> str:
    action = _policy_action(job, exit_code)
    if action == "Ignore":
        return ""
    if action != "Count":
        return f"its podFailurePolicy has the action {action} for an evicted pod"
    return _exhausted_indexes(job, pods) or _exhausted_backoff_limit(job, len(pods))


def _policy_action(job: JSON, exit_code: int) -> str:
    """Returns the action of the first rule of ``podFailurePolicy`` that matches an evicted pod."""
    policy = job["spec"].get("podFailurePolicy") or {}
    for rule in policy.get("rules") or ():
        if _matches(rule, exit_code):
            return str(rule["action"])
    return "Count"


def _matches(rule: JSON, exit_code: int) -> bool:
    if requirement := rule.get("onExitCodes"):
        if requirement["operator"] == "In":
            return exit_code in requirement["values"]
        return exit_code not in requirement["values"]
    patterns = rule.get("onPodConditions") or ()
    return any((item["type"], item.get("status", "True")) in _POD_CONDITIONS for item in patterns)


def _exhausted_indexes(job: JSON, pods: Sequence[JSON]) -> str:
    limit = job["spec"].get("backoffLimitPerIndex")
    if limit is None:
        return ""
    indexes = []
    for pod in pods:
        annotations = pod["metadata"].get("annotations") or {}
        if _index_failures(annotations) >= limit:
            indexes.append(f"index {annotations.get(_INDEX, '?')}")
    if not indexes:
        return ""
    return f"its backoffLimitPerIndex of {limit} leaves no retry for {listed(indexes)}"


def _index_failures(annotations: JSON) -> int:
    try:
        return max(0, int(annotations.get(_INDEX_FAILURES, 0)))
    except ValueError:
        return 0


def _exhausted_backoff_limit(job: JSON, evictions: int) -> str:
    spec = job["spec"]
    if "backoffLimit" not in spec and "backoffLimitPerIndex" in spec:
        return ""
    limit = spec.get("backoffLimit", _DEFAULT_BACKOFF_LIMIT)
    status = status_of(job)
    uncounted = status.get("uncountedTerminatedPods") or {}
    failures = status.get("failed", 0) + len(uncounted.get("failed") or ())
    if failures + evictions <= limit:
        return ""
    causes = counted(evictions, "eviction")
    if failures:
        causes += f" and {counted(failures, 'earlier failure')}"
    return f"{causes} would exceed its backoffLimit of {limit}"
