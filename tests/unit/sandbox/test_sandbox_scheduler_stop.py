"""The sandbox's scheduler stops while pods are pending."""

import asyncio
from unittest.mock import AsyncMock, Mock

from dra_sandbox.client import Informers
from dra_sandbox.scheduler.scheduler import Scheduler


def test_each_pod_that_is_placed_during_the_stop_can_start_its_binding(monkeypatch):
    monkeypatch.setattr(Informers, "run", AsyncMock())
    monkeypatch.setattr(Informers, "synced", AsyncMock())
    placed, bindings = [], []

    class Busy(Scheduler):
        async def _reconcile(self, name):
            await asyncio.sleep(0)
            placed.append(name)
            bindings.append(self._tasks.create_task(asyncio.sleep(60)))
            self._reconciler.request(name)

    async def stop_it():
        scheduler = Busy(Mock(), "", binding_timeout=1)
        scheduler._reconciler.request(("default", "pod"))
        running = asyncio.create_task(scheduler.run())
        for _ in range(10):
            await asyncio.sleep(0)
        running.cancel()
        await asyncio.wait([running])

    asyncio.run(stop_it())
    assert len(bindings) == len(placed) > 0
    assert all(binding.cancelled() for binding in bindings)
