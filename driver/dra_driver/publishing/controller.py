"""Starts the threads that publish the driver's devices as ResourceSlices.

:class:`.Discovery` calls ``pools()`` of the driver. :class:`.SliceWatch` reports the slices in the
cluster. :class:`.Publisher` compares the two and writes the difference.
"""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

import structlog

from dra_core.model.slices import Nodes, Pool
from dra_core.names import NodeName
from dra_driver.interfaces import PoolSource
from dra_driver.process.config import Settings
from dra_driver.process.event_recorder import EventRecorder
from dra_driver.process.event_sender import EventSender
from dra_driver.process.metrics import Metrics
from dra_driver.publishing.conflicts import PublisherConflicts
from dra_driver.publishing.device_census import PodInterfaces
from dra_driver.publishing.discovery import Discovery, DiscoveryResult
from dra_driver.publishing.other_drivers import OtherDrivers
from dra_driver.publishing.publisher import KeepTaints, Publisher
from dra_driver.publishing.publisher_lock import PublisherLock
from dra_driver.publishing.retention import PublishedFile, ReadPreparedHardware, Retention
from dra_driver.publishing.rules import features, node_allocatable
from dra_driver.publishing.slice_client import SliceClient, SliceWatch
from dra_driver.publishing.slice_store import Scope
from dra_driver.publishing.usage import AllocationClient, DeviceUsage, ReadPreparedResults
from dra_service.kube.client import ApiClient
from dra_service.process.probes import CheckResult

_log = structlog.get_logger(__name__)

#: Seconds to wait for the end of the publishing thread.
_GRACE: Final = 5.0
#: Seconds to wait for the deletion of all slices.
_WITHDRAW_TIMEOUT: Final = 10.0
#: What an error message suggests if two publishers write the same slices.
_FIX_ON_NODE: Final = "give each machine its own --node-name"
_FIX_WITHOUT_NODE: Final = (
    "let both use one Lease (--lease-namespace, --lease-name), or stop one of them"
)


class SliceController:
    """Publishes the driver's pools while ``lock`` is held.

    ``identity`` names this publisher in an annotation of its slices; instances that share the lock
    have the same one. ``prepared_results`` returns the results of the claims prepared on the node.
    After each call of ``pools()``, either ``on_pools`` or ``on_failure`` is called.
    """

    def __init__(
        self,
        settings: Settings,
        node: NodeName | None,
        source: PoolSource,
        api: ApiClient,
        *,
        lock: PublisherLock,
        thread: Callable[[str, Callable[[], None]], threading.Thread],
        sender: EventSender,
        metrics: Metrics,
        identity: str,
        prepared_results: ReadPreparedResults = dict,
        prepared_hardware: ReadPreparedHardware = dict,
        pod_interfaces: PodInterfaces = frozenset,
        on_pools: Callable[[Sequence[Pool]], None] = lambda _: None,
        on_failure: Callable[[], None] = lambda: None,
        with_taints: Callable[[Pool], Pool] = lambda pool: pool,
        keep_taints: KeepTaints | None = None,
        published_file: PublishedFile | None = None,
        others: OtherDrivers | None = None,
        awaits_registration: bool = False,
    ) -> None:
        driver = settings.driver_name
        self._thread = thread
        self._lock = lock
        self._others = others
        self._on_failure = on_failure
        slice_client = SliceClient(api, driver, node)
        events = EventRecorder(sender.send, slice_client.owner)
        # Listing slices without nodeName returns those of the whole cluster, so it is done at
        # startup only if this publisher may have some.
        may_have_shared_slices = published_file is None or any(
            pool.nodes is not Nodes.THIS for pool in published_file.read()
        )
        usage = DeviceUsage(prepared_results, AllocationClient(api, driver), time.monotonic)
        self._publisher = Publisher(
            driver,
            node,
            slice_client,
            Retention(driver, usage, published_file, time.monotonic, prepared_hardware),
            PublisherConflicts(
                identity,
                socket.gethostname(),
                _FIX_ON_NODE if node else _FIX_WITHOUT_NODE,
                events=events,
                clock=time.monotonic,
            ),
            events=events,
            metrics=metrics,
            changed_at=lambda pool: self._discovery.changed_at(pool),  # noqa: PLW0108 - set below
            strict=settings.generations == "strict",
            awaits_registration=awaits_registration,
            holds_lock=lock.is_held,
            watch_shared=self._watch_shared,
            scopes=tuple(Scope) if may_have_shared_slices else (Scope.NODE,),
            pod_interfaces=pod_interfaces,
            keep_taints=keep_taints,
        )
        #: What has to happen before unused devices are offered again.
        self._limited_until: frozenset[str] = frozenset()
        self._discovery: Discovery = Discovery(
            source.pools,
            self._on_discovery,
            rescan=settings.rescan_interval,
            on_pools=on_pools,
            with_taints=with_taints,
            calls=metrics.calls,
        )
        metrics.export_call_ages("pools")
        scopes = Scope if node else (Scope.SHARED,)
        watch_client = SliceClient(api, driver, node, others)
        self._watches = {
            scope: SliceWatch(
                watch_client, scope, eager=may_have_shared_slices or scope is Scope.NODE
            )
            for scope in scopes
        }
        if node is None:
            self._watch_shared()
        self._publishing: threading.Thread | None = None
        #: Makes :class:`.Discovery` call ``pools()`` soon. Any thread may call this.
        self.refresh = self._discovery.refresh
        #: Tells the publisher that a kubelet has registered the driver. Any thread may call this.
        self.registered = self._publisher.registered

    def start(self) -> None:
        """Start the threads, without waiting for the API server."""
        self._publishing = self._thread("publisher", self._publish)
        for scope, watch in self._watches.items():
            self._thread(f"slice-watch-{scope.value}", partial(watch.run, self._publisher.enqueue))
        self._thread("discovery", self._discovery.run)

    def check(self) -> None:
        """Pass on taints while ``pools()`` hangs, and time the wait for other drivers.

        Call it every few seconds.
        """
        self._discovery.update_taints()
        if self._others:
            self._others.check()

    def limit_to_devices_in_use(self, until: str, is_limited: bool) -> None:
        """Start or stop publishing only the devices that claims use, in their present state.

        Several causes can limit the devices at once. ``until`` identifies the cause, and completes
        the readiness message "unused devices are withdrawn until …".
        """
        if is_limited:
            self._limited_until |= {until}
        else:
            self._limited_until -= {until}
        self._publisher.limit_to_devices_in_use(bool(self._limited_until))

    def _on_discovery(self, discovery: DiscoveryResult) -> None:
        if discovery.error:
            self._on_failure()
        self._publisher.enqueue(discovery)

    def _publish(self) -> None:
        self._lock.wait_until_known()
        self._publisher.run()

    def _watch_shared(self) -> None:
        self._watches[Scope.SHARED].enabled.set()

    def checks(self) -> list[CheckResult]:
        """Returns the checks for ``/readyz``. Only the check ``Published`` can fail."""
        publisher = self._publisher
        minor = self._publisher.features.minor
        error = self._discovery.last_error or publisher.last_error
        if publisher.standby:
            error = publisher.standby_error
        published = (
            "another instance is the publisher" if publisher.standby else "all pools are published"
        )
        if until := " and ".join(sorted(self._limited_until)):
            error = error or f"unused devices are withdrawn until {until}"
        unavailable = publisher.features.reasons()
        reasons = "; ".join(f"{gate}: {reason}" for gate, reason in sorted(unavailable.items()))
        version = "not known yet"
        accounting = "not known yet"
        if minor is not None:
            version = f"Kubernetes 1.{minor}"
            accounting = node_allocatable.describe_accounting(
                minor, unavailable.get(features.NODE_ALLOCATABLE, "")
            )
        return [
            CheckResult("Published", not error, error or published),
            CheckResult("ServerVersion", True, version),
            CheckResult(
                "Features", True, reasons or "all features that the pools use are available"
            ),
            CheckResult("NodeAllocatableResources", True, accounting),
        ]

    def withdraw(self) -> bool:
        """Delete all slices of this driver. Returns False if another instance publishes them."""
        if self._publisher.standby:
            return False
        _log.info("deleting slices before stopping")
        self._publisher.withdraw()
        if not self._publisher.withdrawn.wait(_WITHDRAW_TIMEOUT):
            _log.error("failed to delete slices before stopping", timeout_seconds=_WITHDRAW_TIMEOUT)
        return True

    def stop(self) -> None:
        """Stop publishing. The slices stay in the cluster."""
        self._discovery.stop()
        for watch in self._watches.values():
            watch.stop()
        self._publisher.stop()
        self._lock.stop()
        if self._publishing is not None:
            self._publishing.join(_GRACE)
        self._lock.release()
