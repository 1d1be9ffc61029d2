"""Each kopf handler gives its objects to the reflector of its resource."""

import asyncio
from unittest.mock import Mock

import pytest

from dra_operator import handlers
from dra_operator.process.resources import CLAIMS, MAINTENANCES, PODS, POLICIES, RULES, SLICES


@pytest.mark.parametrize(
    ("handler", "plural", "namespace"),
    [
        (handlers.on_pod, PODS, "ns"),
        (handlers.on_claim, CLAIMS, "ns"),
        (handlers.on_slice, SLICES, ""),
        (handlers.on_taint_rule, RULES, ""),
        (handlers.on_maintenance, MAINTENANCES, ""),
        (handlers.on_repair_policy, POLICIES, ""),
    ],
)
def test_an_event_reaches_the_reflector_of_its_resource(handler, plural, namespace):
    memo = Mock()
    item = {"metadata": {"namespace": namespace} if namespace else {}}
    asyncio.run(handler(event={"type": "ADDED", "object": item}, memo=memo))
    memo.reflector_of.assert_called_once_with(plural, namespace)
    memo.reflector_of.return_value.deliver.assert_called_once_with("ADDED", item)
