"""Which evictions make a Job fail."""

import pytest

from dra_core.control.job_retries import failure_after_eviction


def on_disruption(action, status="True"):
    return {"action": action, "onPodConditions": [{"type": "DisruptionTarget", "status": status}]}


def on_exit(action, operator, *values):
    return {"action": action, "onExitCodes": {"operator": operator, "values": values}}


def pod(failures="0"):
    annotations = {
        "batch.kubernetes.io/job-completion-index": "3",
        "batch.kubernetes.io/job-index-failure-count": failures,
    }
    return {"metadata": {"annotations": annotations}}


@pytest.mark.parametrize(
    ("limit", "status", "evictions", "fails"),
    [
        (0, {}, 1, True),
        (1, {}, 1, False),
        (1, {}, 2, True),
        (6, {"failed": 5}, 1, False),
        (6, {"failed": 6}, 1, True),
        (6, {"failed": 5, "uncountedTerminatedPods": {"failed": ["uid"]}}, 1, True),
        (0, {"conditions": [{"type": "SuccessCriteriaMet", "status": "True"}]}, 1, False),
    ],
)
def test_evictions_and_earlier_failures_share_the_backoff_limit(limit, status, evictions, fails):
    job = {"spec": {"backoffLimit": limit}, "status": status}
    assert bool(failure_after_eviction(job, [pod()] * evictions)) == fails


@pytest.mark.parametrize(
    ("limit", "rules", "is_certain"),
    [
        (0, [on_disruption("Ignore")], None),
        (0, [on_disruption("Ignore", "False")], True),
        (0, [on_disruption("Count"), on_disruption("Ignore")], True),
        (6, [on_disruption("FailJob")], True),
        (0, [on_exit("FailJob", "In", 42), on_disruption("Ignore")], None),
        (6, [on_exit("FailJob", "NotIn", 42), on_disruption("Ignore")], True),
        (0, [on_exit("Ignore", "In", 137, 143)], None),
        (0, [on_exit("Ignore", "In", 143)], False),
    ],
)
def test_the_first_matching_rule_decides(limit, rules, is_certain):
    job = {"spec": {"backoffLimit": limit, "podFailurePolicy": {"rules": rules}}}
    failure = failure_after_eviction(job, [pod()])
    assert (failure and failure.is_certain) is is_certain


def test_each_index_has_its_own_retries():
    job = {"spec": {"backoffLimitPerIndex": 1}}
    assert failure_after_eviction(job, [pod("0"), pod("many")] * 5) is None
    assert failure_after_eviction(job, [pod("1")]).reason.endswith("no retry for index 3")
