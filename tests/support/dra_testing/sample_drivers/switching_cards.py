"""Drivers whose prepare switches a card to another mode, as a rebind to vfio-pci does.

The hardware is the option ``folder``. A switched card has a file there, with the number that the
kernel has given to its device file. A reboot empties the folder.
"""

import time
from pathlib import Path

from dra_driver import api

FOLDER = api.Option("folder", "", "has the hardware", Path)
CARDS = ("card-0", "card-1")


def hardware(folder):
    return [path.name for path in folder.glob("card-?")]


def reset_hardware(folder):
    for path in folder.glob("card-?"):
        path.unlink()


class Switch:
    """No bug. Each boot numbers the device files differently."""

    DRIVER_NAME = "switch.example.com"
    SUMMARY = "cards"
    OPTIONS = (FOLDER,)

    def __init__(self, context):
        self.context = context
        self.folder = context.option(FOLDER)
        self.released_at = {}

    def is_switched(self, card):
        return (self.folder / card).exists()

    def pools(self):
        devices = [api.Device(card, taints=self.taints(card)) for card in self.cards()]
        return [api.Pool(self.context.node_name, devices, evict_after=lambda _: 0)]

    def cards(self):
        return CARDS

    def taints(self, card):
        return []

    def prepare(self, claim, results):
        for result in results:
            if result.device not in CARDS:
                raise api.UnknownDevice(result.device)
            if not self.is_switched(result.device):
                api.write_file(self.folder / result.device, str(self.next_number()).encode())
        self.context.pools_changed()
        return [self.edits(int((self.folder / r.device).read_text())) for r in results]

    def next_number(self):
        with (self.folder / "numbers").open("a") as file:
            file.write(".")
            return file.tell()

    def edits(self, number):
        node = api.DeviceNode(f"/dev/switch{number}", "c", 120, number)
        return api.ContainerEdits({f"SWITCH_{number}": "1"}, [node])

    def unprepare(self, claim, results):
        for result in results:
            if not result.admin_access:
                (self.folder / result.device).unlink(missing_ok=True)
                self.released_at[result.device] = time.monotonic()
        self.context.pools_changed()


class LosesFile(Switch):
    def edits(self, number):
        is_first_boot = number <= len(CARDS)
        return super().edits(number) if is_first_boot else api.ContainerEdits({"SWITCH_0": "1"})


class Busy(Switch):
    """No bug: it keeps new pods off a card that is in use."""

    effect = "NoSchedule"

    def taints(self, card):
        busy = api.DeviceTaint("switch.example.com/busy", self.effect)
        return [busy] if self.is_switched(card) else []


class Evicts(Busy):
    effect = "NoExecute"


class Hidden(Switch):
    """Does not find a switched card, so the framework taints it as removed."""

    def cards(self):
        return [card for card in CARDS if not self.is_switched(card)]


class EvictsAtStart(Evicts):
    """Only the first scan of each process takes a switched card for broken."""

    scans = 0

    def pools(self):
        self.scans += 1
        self.context.pools_changed()
        return super().pools()

    def taints(self, card):
        return super().taints(card) if self.scans <= 3 else []


class Wipes(Switch):
    """No bug: a released card is first tainted and then withdrawn, each for a while."""

    def seconds_since_release(self, card):
        return time.monotonic() - self.released_at.get(card, float("-inf"))

    def pools(self):
        self.context.pools_changed()
        return super().pools()

    def taints(self, card):
        wiping = api.DeviceTaint("switch.example.com/wiping", "NoSchedule")
        return [wiping] if self.seconds_since_release(card) < 0.7 else []

    def cards(self):
        return [card for card in CARDS if not 0.7 <= self.seconds_since_release(card) < 1.2]

    def unprepare(self, claim, results):
        super().unprepare(claim, results)
        time.sleep(0.4)  # the taint is published meanwhile


class NeverReturns(Wipes):
    def seconds_since_release(self, card):
        return 0 if card in self.released_at else float("inf")
