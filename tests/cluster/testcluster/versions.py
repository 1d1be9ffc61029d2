"""Kubernetes versions and the feature gates of DRA that test clusters enable by default.

Each minor version has its own table, because components do not start with unknown feature gates.
"""

from __future__ import annotations

from dataclasses import dataclass

from .errors import ClusterError

CONTROL_PLANE = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
COMPONENTS = (*CONTROL_PLANE, "kube-proxy", "kubelet")

# Feature gates of DRA that are disabled by default, and the gates that they depend on.
_GATES_134 = (
    "DRAConsumableCapacity",
    "DRADeviceBindingConditions",
    "DRADeviceTaints",
    "DRAExtendedResource",
    "DRAPartitionableDevices",
)
_GATES_135 = (*_GATES_134, "DRADeviceTaintRules")
_GATES_136 = (
    "DRADeviceTaintRules",
    "DRAListTypeAttributes",
    "DRANodeAllocatableResources",
    "DRAResourcePoolStatus",
    "DRAWorkloadResourceClaims",
    "GenericWorkload",
    "PodLevelResources",
    "ResourceHealthStatus",
)
_GATES_137 = (
    "DRADerivedAttributes",
    "DRADeviceCompatibilityGroups",
    # Beta, but disabled unless --min-compatibility-version is 1.37.
    "DRAFractionalCapacityRange",
    "DRAListTypeAttributes",
    "DRANodeAllocatableResources",
    "DRAOptionalNodeOperations",
    "DRAPartitionableDevicesType",
    "DRAResourcePoolStatus",
    "DRAWorkloadResourceClaims",
    "GenericWorkload",
    "PodLevelResources",
    "ResourceHealthStatus",
)
_GATES_138 = (
    "DRADerivedAttributes",
    "DRADeviceCompatibilityGroups",
    "DRAExtendedResourceCapacity",
    # Beta, but disabled unless --min-compatibility-version is 1.38.
    "DRANodeAllocatableResources",
    "DRAPartitionableDevicesType",
    "DRAResourcePoolStatus",
    "DRASharedConsumableCapacity",
    "DRAWorkloadResourceClaims",
    "GenericWorkload",
)


@dataclass(frozen=True)
class Version:
    """A supported Kubernetes release.

    ``module`` is the folder of the Go module from which it is built, ``components`` are the
    components in the built program, ``gates`` the feature gates that test clusters enable.
    """

    number: str
    module: str
    components: tuple[str, ...]
    gates: tuple[str, ...]

    @property
    def minor(self) -> int:
        """37 for 1.37.2."""
        return int(self.number.split(".")[1])


DEFAULT = "1.37.2"
#: Few tests use these, so they are built without optimization, which takes less time.
OTHERS = ("1.34.4", "1.35.12", "1.38.0")
VERSIONS = {
    version.number: version
    for version in (
        Version("1.34.4", "kube-1.34", COMPONENTS, _GATES_134),
        Version("1.35.12", "kube-1.35", COMPONENTS, _GATES_135),
        Version("1.36.3", "kube-1.36", COMPONENTS, _GATES_136),
        Version("1.37.2", "kube-1.37", (*COMPONENTS, "kubectl"), _GATES_137),
        Version("1.38.0", "kube-1.38", COMPONENTS, _GATES_138),
    )
}


def find(number: str) -> Version:
    """The version called ``number``: ``1.37.2``, ``v1.37.2`` or just ``1.37``.

    Raises :class:`ClusterError` naming those that there are.
    """
    wanted = number.removeprefix("v")
    for version in VERSIONS.values():
        if wanted in {version.number, f"1.{version.minor}"}:
            return version
    raise ClusterError(f"no Kubernetes {number} here: choose from {', '.join(VERSIONS)}")


def gates(version: Version, wanted: str | None = None) -> dict[str, bool]:
    """The feature gates to set, by name.

    ``wanted`` is a comma-separated list of ``A=true``, ``B=false``, ``all`` (the default: all gates
    in the table of the version) and ``none`` (the defaults of Kubernetes). Later entries take
    precedence. Raises :class:`ClusterError` for anything else.
    """
    chosen: dict[str, bool] = {}
    for word in (wanted or "all").split(","):
        name, _, value = word.strip().partition("=")
        if word.strip() == "all":
            chosen.update(dict.fromkeys(version.gates, True))
        elif word.strip() == "none":
            chosen.clear()
        elif name and value.lower() in {"true", "false"}:
            chosen[name] = value.lower() == "true"
        else:
            raise ClusterError(
                f"feature gates {wanted!r}: {word!r} is neither NAME=true, NAME=false, all nor none"
            )
    return dict(sorted(chosen.items()))


def gates_flag(chosen: dict[str, bool]) -> list[str]:
    """The flag ``--feature-gates``; empty without gates."""
    if not chosen:
        return []
    return ["--feature-gates=" + ",".join(f"{n}={str(v).lower()}" for n, v in chosen.items())]
