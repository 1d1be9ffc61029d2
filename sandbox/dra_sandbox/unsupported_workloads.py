"""The workloads that the sandbox stores and does not run."""

from __future__ import annotations

from typing import Final

#: API group and plural name.
WITHOUT_CONTROLLER: Final = (
    ("apps", "daemonsets"),
    ("apps", "statefulsets"),
    ("batch", "cronjobs"),
    ("batch", "jobs"),
)


def no_pods_warning(kind: str) -> str:
    return f"The sandbox does not create pods for a {kind}. Use a Deployment or Pods instead."
