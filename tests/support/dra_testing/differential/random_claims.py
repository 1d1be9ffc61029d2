"""Random pools with several devices, and claims that need some of them."""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import Any

BAD = {"key": "bad", "effect": "NoSchedule"}


class Case:
    """Random slices, classes and a claim, all for a driver that no other case uses."""

    def __init__(self, dice: random.Random, driver: str, node: str) -> None:
        self.dice = dice
        self.driver = driver
        self.node = node
        self.slices = list(self._slices())
        self.classes = [self._class(name) for name in ("a", "b")]
        requests = [self._request(f"r{i}") for i in range(dice.randint(1, 3))]
        self.spec = {
            "devices": {
                "requests": requests,
                "constraints": list(self._constraints(len(requests))),
                "config": [
                    self._config("claim", requests=dice.sample(["r0", f"r{len(requests) - 1}"], 1))
                ],
            }
        }

    def _slices(self) -> Iterator[dict[str, Any]]:
        dice = self.dice
        for pool in range(dice.randint(1, 2)):
            count = dice.randint(1, 2)
            binds = {"bindingConditions": ["Ready"], "bindingFailureConditions": ["Failed"]}
            more = binds if dice.random() < 0.15 else {}
            for number in range(count):
                devices = [
                    self._device(f"d{pool}{number}{i}") | more for i in range(dice.randint(1, 4))
                ]
                everywhere: dict[str, Any] = {"allNodes": True}
                where = dice.choice([{"nodeName": self.node}, everywhere, self._selector()])
                shape = {"name": f"p{pool}", "generation": 1, "resourceSliceCount": count}
                spec = {"driver": self.driver, "pool": shape, "devices": devices, **where}
                name = f"{self.driver}-{dice.randrange(10**6)}-{pool}{number}"
                yield {"metadata": {"name": name}, "spec": spec}

    def _selector(self) -> dict[str, Any]:
        value = self.node if self.dice.random() < 0.8 else "elsewhere"
        here = {"key": "kubernetes.io/hostname", "operator": "In", "values": [value]}
        return {"nodeSelector": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}}

    def _device(self, name: str) -> dict[str, Any]:
        dice = self.dice
        device: dict[str, Any] = {"name": name}
        device["attributes"] = {"size": {"int": dice.randint(1, 3)}}
        if dice.random() < 0.8:
            device["attributes"]["socket"] = {"int": dice.randint(0, 1)}
        if dice.random() < 0.2:
            device["taints"] = [BAD]
        if dice.random() < 0.3:
            device["capacity"] = {"memory": {"value": dice.choice(["1Gi", "4Gi"])}}
            device["allowMultipleAllocations"] = dice.random() < 0.5
        return device

    def _class(self, name: str) -> dict[str, Any]:
        expressions = [f"device.driver == '{self.driver}'"]
        if name == "b":
            expressions.append(f"device.attributes['{self.driver}'].size >= 2")
        spec: dict[str, Any] = {
            "selectors": [{"cel": {"expression": expression}} for expression in expressions]
        }
        if self.dice.random() < 0.5:
            spec["config"] = [self._config(name)]
        return {"metadata": {"name": f"{name}-{self.driver}"}, "spec": spec}

    def _config(self, value: str, **more: Any) -> dict[str, Any]:
        return {"opaque": {"driver": self.driver, "parameters": {"from": value}}, **more}

    def _request(self, name: str) -> dict[str, Any]:
        if self.dice.random() < 0.2:
            options = [{"name": f"s{i}", **self._exactly()} for i in range(2)]
            return {"name": name, "firstAvailable": options}
        return {"name": name, "exactly": self._exactly()}

    def _exactly(self) -> dict[str, Any]:
        dice = self.dice
        found: dict[str, Any] = {"deviceClassName": f"{dice.choice('ab')}-{self.driver}"}
        if dice.random() < 0.15:
            found["allocationMode"] = "All"
        else:
            found |= {"allocationMode": "ExactCount", "count": dice.choice([1, 1, 1, 2, 3])}
        if dice.random() < 0.3:
            found["tolerations"] = [{"key": "bad", "operator": "Exists"}]
        if dice.random() < 0.15:
            found["capacity"] = {"requests": {"memory": "1Gi"}}
        if dice.random() < 0.3:
            expression = f"device.attributes['{self.driver}'].size <= {dice.randint(1, 2)}"
            found["selectors"] = [{"cel": {"expression": expression}}]
        return found

    def _constraints(self, requests: int) -> Iterator[dict[str, Any]]:
        attribute = f"{self.driver}/{self.dice.choice(['socket', 'size'])}"
        kind = self.dice.choice(["matchAttribute", "distinctAttribute", ""])
        if kind:
            names = [f"r{i}" for i in range(requests) if self.dice.random() < 0.6]
            yield {kind: attribute, "requests": names}
