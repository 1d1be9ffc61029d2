"""The resources that the operator watches, by their plural names."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from dra_core.control import maintenance
from dra_core.errors import ApiNotFound
from dra_core.repair import repair_policy

PODS: Final = "pods"
CLAIMS: Final = "resourceclaims"
SLICES: Final = "resourceslices"
RULES: Final = "devicetaintrules"
MAINTENANCES: Final = maintenance.PLURAL
POLICIES: Final = repair_policy.PLURAL
#: For lists of large objects, such as slices with dynamic MIG.
SMALL_PAGES: Final = {"limit": "50"}

#: Returns the URL path of a resource, given its plural name, or None if it is not watched.
PathResolver = Callable[[str], str | None]


def collection(resolve: PathResolver, plural: str) -> str:
    """Returns the URL path of a resource. Raises ApiNotFound if the resource is not watched."""
    path = resolve(plural)
    if path is None:
        raise ApiNotFound(
            f"the API server does not serve {plural}, or the operator is not allowed to watch them"
        )
    return path


def api_version(path: str) -> str:
    """Returns ``resource.k8s.io/v1`` for ``/apis/resource.k8s.io/v1/devicetaintrules``."""
    return path.removeprefix("/apis/").rpartition("/")[0]
