"""A wait for a pod ends early if the driver's prepare keeps raising an unexpected exception."""

import pytest

from dra_driver import api
from dra_sandbox.sandbox import SandboxFailed

POD = """
{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: any}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: one}
spec: {spec: {devices: {requests: [{name: card, exactly: {deviceClassName: any}}]}}}
---
apiVersion: v1
kind: Pod
metadata: {name: NAME}
spec:
  resourceClaims: [{name: card, resourceClaimTemplateName: one}]
  containers: [{name: main, image: none, resources: {claims: [{name: card}]}}]
"""


class Faulty:
    """The name of a pod says how its prepare fails. Except for `typo`, the ninth attempt works."""

    DRIVER_NAME = "faulty.example.com"
    SUMMARY = "cards"
    OPTIONS = ()

    def __init__(self, context):
        self.context = context
        self.attempts = {}

    def pools(self):
        return [api.Pool(self.context.node_name, [api.Device(f"card-{n}") for n in range(4)])]

    def prepare(self, claim, _results):
        pod = claim.status.reserved_for[0].name
        attempt = self.attempts[pod] = self.attempts.get(pod, 0) + 1
        if pod == "typo":
            return {}["speeed"]
        if attempt > 8:
            return [api.ContainerEdits({"POD": pod})]
        if pod == "expected":
            raise api.PreparationFailed("the card is warming up")
        raise OSError("the card is warming up")

    def unprepare(self, claim):
        pass


def test_only_a_repeated_bug_in_the_pods_own_claim_ends_the_wait(dra_sandbox):
    dra_sandbox.run_driver("node-1", Faulty)
    dra_sandbox.apply(POD.replace("NAME", "typo"))
    with pytest.raises(SandboxFailed) as raised:
        dra_sandbox.container("typo", timeout=3600)
    lines = str(raised.value).splitlines()
    assert lines[0].startswith("pod default/typo cannot start, because prepare() of Faulty-driver")
    assert lines[1] == "Traceback (most recent call last):"
    assert "KeyError: 'speeed'" in lines

    dra_sandbox.apply(POD.replace("NAME", "expected"))
    assert dra_sandbox.container("expected").env == {"POD": "expected"}


@pytest.mark.slow
def test_a_test_can_choose_to_wait(dra_sandbox):
    dra_sandbox.run_driver("node-1", Faulty)
    dra_sandbox.apply(POD.replace("NAME", "flaky"))
    assert dra_sandbox.container("flaky", fail_fast=False).env == {"POD": "flaky"}
