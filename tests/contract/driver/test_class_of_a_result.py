"""A running driver learns the DeviceClass of each result, also when it prepares after a reboot."""

from dra_driver import api

OBJECTS = """
{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: vfio}}
---
{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: drm}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: cards}
spec:
  devices:
    requests:
      - {name: plain, exactly: {deviceClassName: drm}}
      - name: either
        firstAvailable:
          - {name: many, deviceClassName: drm, count: 9}
          - {name: one, deviceClassName: vfio}
---
apiVersion: v1
kind: Pod
metadata: {name: user}
spec:
  resourceClaims: [{name: cards, resourceClaimName: cards}]
  containers: [{name: main, image: none, resources: {claims: [{name: cards}]}}]
"""


class TwoModes:
    DRIVER_NAME = "modes.example.com"
    SUMMARY = "cards"
    OPTIONS = ()

    def __init__(self, context):
        self.context = context

    def pools(self):
        return [api.Pool(self.context.node_name, [api.Device("a"), api.Device("b")])]

    def prepare(self, claim, results):
        return [api.ContainerEdits({r.main_request: claim.device_class(r)}) for r in results]

    def unprepare(self, claim):
        pass


def test_a_request_and_a_subrequest_have_their_classes(dra_sandbox):
    dra_sandbox.run_driver("node-1", TwoModes)
    dra_sandbox.apply(OBJECTS)
    assert dra_sandbox.container("user").env == {"plain": "drm", "either": "vfio"}
    dra_sandbox.reboot("node-1")
    assert dra_sandbox.container("user").env == {"plain": "drm", "either": "vfio"}
