"""Client libraries work with the sandbox's API server; the demo tests kopf."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Any

import kubernetes.client
import kubernetes.watch
import pytest
from lightkube.config.kubeconfig import KubeConfig
from lightkube.core.client import Client
from lightkube.core.exceptions import ApiError
from lightkube.models.meta_v1 import ObjectMeta
from lightkube.models.resource_v1 import DeviceClassSpec
from lightkube.resources.core_v1 import ConfigMap
from lightkube.resources.resource_v1 import DeviceClass

from testcluster import kubeconfig
from testcluster.api import Api


@pytest.mark.slow
def test_the_kubernetes_package(embedded_api: Api) -> None:
    configuration = kubernetes.client.Configuration()
    configuration.host = embedded_api.url
    with kubernetes.client.ApiClient(configuration) as connection:
        core: Any = kubernetes.client.CoreV1Api(connection)
        devices: Any = kubernetes.client.ResourceV1Api(connection)
        exactly = {"deviceClassName": "gpu"}
        spec = {"devices": {"requests": [{"name": "r", "exactly": exactly}]}}
        made = devices.create_namespaced_resource_claim(
            "default", {"metadata": {"name": "c"}, "spec": spec}
        )
        assert made.spec.devices.requests[0].exactly.allocation_mode == "ExactCount"
        core.create_namespaced_config_map(
            "default", {"metadata": {"name": "m"}, "data": {"a": "1"}}
        )
        core.patch_namespaced_config_map("m", "default", {"data": {"a": "2"}})
        watch: Any = kubernetes.watch
        events = watch.Watch().stream(core.list_namespaced_config_map, "default", timeout_seconds=1)
        assert [(event["type"], event["object"].data) for event in events] == [
            ("ADDED", {"a": "2"})
        ]


def test_lightkube(embedded_api: Api, tmp_path: Path) -> None:
    config = KubeConfig.from_file(kubeconfig.write(tmp_path / "kubeconfig", embedded_api.url))
    with Client(config=config, field_manager="tests", trust_env=False) as opened:
        client: Any = opened
        client.create(DeviceClass(metadata=ObjectMeta(name="gpu"), spec=DeviceClassSpec()))
        assert [found.metadata.name for found in client.list(DeviceClass)] == ["gpu"]
        for value in ("1", "2"):
            wanted = ConfigMap(
                metadata=ObjectMeta(name="m", namespace="default"), data={"a": value}
            )
            assert client.apply(wanted).data == {"a": value}
        version = client.get(ConfigMap, "m", namespace="default").metadata.resourceVersion
        client.delete(ConfigMap, "m", namespace="default")
        with closing(client.watch(ConfigMap, resource_version=version)) as events:
            assert next(events)[0] == "DELETED"
        with pytest.raises(ApiError, match='configmaps "m" not found'):
            client.get(ConfigMap, "m", namespace="default")
