"""A fleet under the recipe nvidia-alerts-paused, with DCGM and our rule played.

A lost card sets the recovery action "reboot" on all cards of its node. A DCGM that starts reads the
Xids 79, 119 and 120 from the kernel's log again, and after a 119 it has no metrics of any card. The
rule itself meets such series in tests/contract/manifests/test_repair_recipes.py.
"""

from collections import defaultdict

from dra_core.repair.repair_policy import Policy
from dra_core.repair.repair_waits import waits_for
from dra_core.wire.pods import is_deleting
from dra_operator.repair.prometheus import Alert
from dra_testing.repair.fleet_simulation import FleetSimulation
from dra_testing.repair.nvidia_simulation import ALERT, HARMLESS
from dra_testing.repair.xids import FALLEN_OFF_THE_BUS, GSP_ERROR, GSP_TIMEOUT

IN_KERNEL_LOG = (FALLEN_OFF_THE_BUS, GSP_TIMEOUT, GSP_ERROR)
#: Seconds for which the exporter counts an Xid.
WINDOW = 300


class AlertSimulation(FleetSimulation):
    def __init__(self, cards=3, **options):
        #: By node: the second, the card and the number of each Xid that DCGM knows or will read.
        self.xids = defaultdict(list)
        self.flagged = set()
        #: Seconds after a boot in which every test fails, as while Fabric Manager starts.
        self.cuda_seconds = 0
        self.booted_at = {}
        super().__init__(cards, recipe="nvidia-alerts", **options)

    def report_xid(self, card, *numbers):
        for number in numbers:
            self.xids[card.node].append((self.seconds, card, number))
            if number not in HARMLESS:
                self.broken.add(card)
            if number == FALLEN_OFF_THE_BUS:
                self.lost.add(card)
                self.flagged.add(card.node)
        self.sync()

    def reboot(self, node):
        super().reboot(node)
        self.xids.pop(node, None)
        self.flagged.discard(node)
        self.booted_at[node] = self.seconds

    def works(self, name):
        card = self.tested.get(name)
        booted_at = self.booted_at.get(card.node) if card else None
        if booted_at is not None and self.seconds < booted_at + self.cuda_seconds:
            return "Failed"
        return super().works(name)

    def awaited(self):
        """By card: what its Failed repair waits for."""
        repairs = {item.uuid: item for item in Policy.read(self.policy).repairs if item.is_out}
        awaited = {
            card: waits_for(repairs[card.uuid]) for card in self.cards if card.uuid in repairs
        }
        return {card: what for card, what in awaited.items() if what}

    def sync(self):
        known = {alert.key: alert for alert in self.alerts}
        alerts = [alert for card in self.cards for alert in self._alerts_of(card, known)]
        self.alerts = list({alert.key: known.get(alert.key, alert) for alert in alerts}.values())
        if known.keys() != {alert.key for alert in alerts}:
            next(self._numbers)
        super().sync()

    def _is_scraped(self, node):
        pod = self.clients.get((node, "exporter"))
        return (
            pod and "conditions" in pod["status"] and not is_deleting(pod) and node not in self.down
        )

    def _start_client(self, node, name, age):
        super()._start_client(node, name, age)
        if name == "exporter":
            self.xids[node] = [item for item in self.xids[node] if item[2] in IN_KERNEL_LOG]

    def _alerts_of(self, card, known):
        is_scraped = self._is_scraped(card.node)
        is_blank = any(number == GSP_TIMEOUT for _, _, number in self.xids[card.node])
        for second, other, number in self.xids[card.node]:
            if other is not card or number in HARMLESS:
                continue
            needs = "reboot" if number == FALLEN_OFF_THE_BUS else "reset"
            alert = self._alert(card, f"Xid {number}", needs=needs, xid=str(number))
            is_kept = number in IN_KERNEL_LOG and alert.key in known
            if self.seconds < second + WINDOW and (is_scraped or is_kept):
                yield alert
            if number == GSP_TIMEOUT and is_scraped and self.seconds < second + 3600:
                yield self._alert(card, "Xid 119", needs="reboot", xid="119")
        if not is_scraped or is_blank or card in self.lost or not card.published:
            yield Alert("NvidiaGpuUnmonitored", {"UUID": card.uuid}, "", False, self.now())
        elif card.node in self.flagged:
            yield self._alert(card, "a GPU needs a reboot", needs="reboot")
        elif card in self.broken:
            yield self._alert(card, "a GPU needs a reset", needs="reset")

    def _alert(self, card, text, **labels):
        self.suspects.add(card)
        labels |= {"UUID": card.uuid, "hostname": card.node}
        return Alert(ALERT, labels, f"{text} on {card.node}", True, self.now())
