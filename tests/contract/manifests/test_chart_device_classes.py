"""The chart creates further DeviceClasses for a driver."""

import pytest
import yaml

from testcluster import helm
from testcluster.errors import ClusterError

pytestmark = pytest.mark.go

SELECTOR = "device.attributes[\"gpu.example.com\"].model ==\n'A: #1'"
OF_THE_DRIVER = {"cel": {"expression": "device.driver == 'gpu.example.com'"}}


def classes(**driver):
    values = {"driver": {"profile": "gpu", **driver}, "operator": {"enabled": False}}
    text = helm.run(None, "template", "acme", helm.CHART, "--namespace=default", values=values)
    items = filter(None, yaml.safe_load_all(text))
    return {item["metadata"]["name"]: item for item in items if item["kind"] == "DeviceClass"}


def test_each_class_selects_the_drivers_devices(embedded_api):
    parameters = {"mode": "no", "bytes": 17179869184}
    full = {"selectors": [SELECTOR], "parameters": parameters, "extendedResourceName": "a.com/b"}
    found = classes(extraDeviceClasses={"plain": {}, "vfio.example.com": full})
    assert set(found) == {"gpu.example.com", "plain", "vfio.example.com"}
    assert found["plain"]["spec"] == {"selectors": [OF_THE_DRIVER]}
    assert found["vfio.example.com"]["spec"] == {
        "selectors": [OF_THE_DRIVER, {"cel": {"expression": SELECTOR}}],
        "config": [{"opaque": {"driver": "gpu.example.com", "parameters": parameters}}],
        "extendedResourceName": "a.com/b",
    }
    for item in found.values():
        embedded_api.ok("POST", "/apis/resource.k8s.io/v1/deviceclasses", item)


def test_the_default_class_can_be_replaced_but_not_repeated():
    own = {"gpu.example.com": {"parameters": {"kind": "GpuConfig"}}}
    with pytest.raises(ClusterError, match=r"set driver\.deviceClass\.create=false"):
        classes(extraDeviceClasses=own)
    found = classes(extraDeviceClasses=own, deviceClass={"create": False})
    assert "config" in found["gpu.example.com"]["spec"]


MISTAKES = {"name": {"My Class": {}}, "key": {"vfio": {"selector": ["true"]}}}


@pytest.mark.parametrize("mistake", MISTAKES.values(), ids=MISTAKES)
def test_a_mistake_is_refused(mistake):
    with pytest.raises(ClusterError, match="schema"):
        classes(extraDeviceClasses=mistake)
