"""A vendor's program that uses all optional parts of the API."""

import logging
from dataclasses import dataclass

from prometheus_client import Counter

from dra_driver import api

MISTAKES = {
    "variable": api.ContainerEdits(env={"INDEX": 1}),
    "address": api.PreparedDevice(network=api.NetworkData("eth1", ("10.0.0.1",))),
    "data": api.PreparedDevice(data={"when": object()}),
    "large": api.PreparedDevice(data={"text": "x" * 20_000}),
    "attribute": api.PreparedDevice(metadata={"load": 0.5}),
}


@dataclass(frozen=True)
class Parameters:
    mistake: str = ""


class Full:
    """The file ``value`` in its folder is what it says about devices; without one, nothing."""

    DRIVER_NAME, SUMMARY, OPTIONS = "full.example.com", "uses all of the API", ()
    CONFIG = Parameters

    def __init__(self, context):
        self.context = context
        self.prepared = Counter("full_prepared", "Calls of prepare.", registry=context.metrics)
        context.start_thread("watcher", self.watch)
        context.at_shutdown(lambda: logging.info("closed"))  # noqa: LOG015
        context.at_shutdown(lambda: 1 / 0)

    def value(self):
        path = self.context.plugin_dir / "value"
        return path.read_text() if path.exists() else ""

    def watch(self):
        seen = self.value()
        while not self.context.stopping.wait(0.05):
            if seen != (seen := self.value()):
                self.context.edits_changed()
        logging.getLogger("full").info("watcher ended")

    def pools(self):
        devices = [api.Device(f"dev-{n}", capacity={"m": api.Capacity.of(8)}) for n in range(8)]
        wrong = api.Device("wrong", consumes_counters=(api.CounterConsumption("set", {"a": 4}),))
        sets = (api.CounterSet("set", {"a": api.Counter.of(4)}),)
        return [api.Pool(self.context.node_name, (*devices, wrong), sets)]

    def prepare(self, claim, results):
        self.prepared.inc()
        if mistake := api.configuration(claim, results[0], Parameters).mistake:
            return [MISTAKES[mistake]] * len(results)
        if not (value := self.value()):
            return [api.ContainerEdits() for _ in results]
        network = api.NetworkData("eth1", ("10.0.0.1/24",))
        attributes = {"value": value, "firmware": api.Version("1.2.3")}
        return [
            api.PreparedDevice(data={"value": value}, network=network, metadata=attributes)
        ] * len(results)

    def unprepare(self, claim, results):
        logging.getLogger("full").info("unprepared %s: %s", claim.name, [r.device for r in results])


if __name__ == "__main__":
    raise SystemExit(api.main(profiles={"full": Full}, name="full-driver", version="1.2"))
