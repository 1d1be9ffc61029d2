"""A driver on a C library that can hang, fail or crash. Run this file as a script.

Files in the directory ``$STATE`` control it: ``hang-METHOD``, ``fail-METHOD``, ``crash-METHOD``,
``invalid`` for a device with an invalid version, and ``thread`` for a library that starts a thread
when it is loaded. A call that hangs creates ``hanging``, and counts as slow after half a second.
With ``lost-CARD``, a card is no longer found. With ``network``, it is prepared as an interface.
With ``unhealthy-CARD``, a card has a fault.
"""

import ctypes
import os
import resource
import threading
from dataclasses import dataclass
from pathlib import Path

from dra_driver import api
from dra_driver.process import running_calls

DRIVER = "cards.example.com"
SECRET = "token-7d1e"


def is_set(name):
    return Path(os.environ["STATE"], name).exists()


def call_library(method, _token=SECRET):
    if is_set(f"crash-{method}"):
        ctypes.string_at(0)
    while is_set(f"hang-{method}"):
        Path(os.environ["STATE"], "hanging").touch()
        ctypes.CDLL(None).usleep(50_000)
    if is_set(f"fail-{method}"):
        raise api.PreparationFailed("the card does not answer")


@dataclass(frozen=True)
class CardConfig:
    speed: int = 1


class Cards:
    SUMMARY = "cards"
    DRIVER_NAME = DRIVER
    OPTIONS = ()
    CONFIG = CardConfig
    SERIALIZE_CALLS = True

    def __init__(self, context):
        call_library("__init__")
        self.node = context.node

    def pools(self):
        call_library("pools")
        cards = [api.Device(f"card-{n}") for n in range(4) if not is_set(f"lost-card-{n}")]
        if is_set("invalid"):
            cards.append(api.Device("new", {"version": api.Version("535.104.05")}))
        if self.node:
            yield api.Pool(self.node, cards)

    def health(self):
        call_library("health")
        states = {f"card-{n}": api.Health("Healthy") for n in range(4)}
        for card in states:
            if is_set(f"unhealthy-{card}"):
                states[card] = api.Health("Unhealthy", "too hot", "NoSchedule", "heat")
        return states

    def prepare(self, _claim, results):
        call_library("prepare")
        edits = [api.ContainerEdits({"CARD": result.device}) for result in results]
        if is_set("network"):
            return [api.PreparedDevice(item, network=api.NetworkData("net1")) for item in edits]
        return edits

    def unprepare(self, _claim):
        call_library("unprepare")


if __name__ == "__main__":
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    running_calls.SLOW = 0.5
    if is_set("thread"):
        threading.Thread(target=threading.Event().wait, daemon=True).start()
    raise SystemExit(api.main(profiles={"cards": Cards}))
