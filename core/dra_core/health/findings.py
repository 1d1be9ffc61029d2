"""The findings of ``dra doctor``. Their codes are stable and listed in ``docs/doctor.md``."""

from __future__ import annotations

import enum
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final


class Severity(enum.StrEnum):
    """The severity of a finding. ERROR means that pods cannot get the affected devices."""

    ERROR = "error"
    WARNING = "warning"
    INFO = "info"


class Code(enum.StrEnum):
    # The API server
    API_VERSION = "api-version"
    GATE_OFF = "gate-off"
    # Published devices
    POOL_INCOMPLETE = "pool-incomplete"
    POOL_INVALID = "pool-invalid"
    POOL_OF_SEVERAL_NODES = "pool-of-several-nodes"
    PUBLISHED_TWICE = "published-twice"
    NODE_CLOCK = "node-clock"
    NODE_MISSING = "node-missing"
    NODE_NOT_READY = "node-not-ready"
    DEVICE_PLUGIN = "device-plugin"
    CLASS_EMPTY = "class-empty"
    CLASS_FAILS = "class-fails"
    RULE_WITHOUT_DEVICES = "rule-without-devices"
    RULE_FOR_ALL_DEVICES = "rule-for-all-devices"
    # Claims and pods
    CLAIM_UNUSED = "claim-unused"
    CLAIM_DELETED = "claim-deleted"
    DEVICE_GONE = "device-gone"
    TAINTED_IN_USE = "tainted-in-use"
    PREPARE_FAILED = "prepare-failed"
    # A node
    KUBELET_FOLDER = "kubelet-folder"
    KUBELET_STOPPED = "kubelet-stopped"
    SOCKET_STALE = "socket-stale"
    NOT_REGISTERED = "not-registered"
    CDI_FOLDER = "cdi-folder"
    CDI_IGNORED = "cdi-ignored"
    CDI_INVALID = "cdi-invalid"
    CDI_CONFLICT = "cdi-conflict"
    RECORD_DAMAGED = "record-damaged"
    CLAIM_FORGOTTEN = "claim-forgotten"


_ERROR, _WARNING, _INFO = Severity.ERROR, Severity.WARNING, Severity.INFO
#: How bad each finding is, and what to do.
_ADVICE: Final[Mapping[Code, tuple[Severity, str]]] = {
    Code.API_VERSION: (_ERROR, "upgrade to Kubernetes 1.34 or newer, or enable this API"),
    Code.GATE_OFF: (_WARNING, "remove the gate from --feature-gates of the components"),
    Code.POOL_INCOMPLETE: (_ERROR, "see the driver's log: it stopped while it published the pool"),
    Code.POOL_INVALID: (_ERROR, "update the driver, or report this to its vendor"),
    Code.POOL_OF_SEVERAL_NODES: (_ERROR, "name each node's pool after the node"),
    Code.PUBLISHED_TWICE: (_WARNING, "exclude the device in the configuration of one driver"),
    Code.NODE_CLOCK: (_WARNING, "synchronize the clocks: timedatectl set-ntp true"),
    Code.NODE_MISSING: (_WARNING, "delete the slices if the node does not return"),
    Code.NODE_NOT_READY: (_WARNING, "repair the node: kubectl describe node"),
    Code.DEVICE_PLUGIN: (_ERROR, "remove the device plugin or the DRA driver from the node"),
    Code.CLASS_EMPTY: (_INFO, "install the driver, or correct the selector: dra cel"),
    Code.CLASS_FAILS: (_ERROR, "start the selector with: device.driver == '…' && …"),
    Code.RULE_WITHOUT_DEVICES: (_WARNING, "correct its deviceSelector, or delete the rule"),
    Code.RULE_FOR_ALL_DEVICES: (_WARNING, "set driver, pool or device in its deviceSelector"),
    Code.CLAIM_UNUSED: (_WARNING, "see the log of kube-controller-manager, or delete the claim"),
    Code.CLAIM_DELETED: (_WARNING, "delete the pods that use the claim, or check its finalizers"),
    Code.DEVICE_GONE: (_ERROR, "start the driver or check its log; pods need it to terminate"),
    Code.TAINTED_IN_USE: (_WARNING, "move the pods to other devices, or remove the taint"),
    Code.PREPARE_FAILED: (_ERROR, "see the log of the driver on that node"),
    Code.KUBELET_FOLDER: (_ERROR, "start the kubelet, or name its folder with --kubelet-root"),
    Code.KUBELET_STOPPED: (_ERROR, "start the kubelet: systemctl status kubelet"),
    Code.SOCKET_STALE: (_WARNING, "restart the driver; if it was uninstalled, delete the socket"),
    Code.NOT_REGISTERED: (_ERROR, "restart the driver, and see the log of the kubelet"),
    Code.CDI_FOLDER: (_ERROR, "make the folder writable for drivers"),
    Code.CDI_IGNORED: (_ERROR, "set enable_cdi and cdi_spec_dirs, and restart containerd"),
    Code.CDI_INVALID: (_ERROR, "delete the file, or restart the program that wrote it"),
    Code.CDI_CONFLICT: (_ERROR, "delete one of the files"),
    Code.RECORD_DAMAGED: (_WARNING, "run dra state verify and repair, and check the disk"),
    Code.CLAIM_FORGOTTEN: (
        _WARNING,
        "if the devices are unused, run: dra state repair --forget UID",
    ),
}


@dataclass(frozen=True, slots=True)
class Finding:
    """A problem that ``dra doctor`` found in ``subject``, e.g. in ``ResourceClaim ml/train``."""

    code: Code
    subject: str
    text: str

    @property
    def severity(self) -> Severity:
        return _ADVICE[self.code][0]

    @property
    def fix(self) -> str:
        return _ADVICE[self.code][1]
