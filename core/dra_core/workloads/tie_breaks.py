"""Decides what a real cluster leaves to chance, such as the choice among similar nodes.

A simulation gives its answer with ``LIKELY``, and repeats the run with ``OTHERS`` to see whether
the result depends on chance.
"""

from __future__ import annotations

import enum
import hashlib
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from dra_core.allocation.placement.scores import MAX_SCORE
from dra_core.wire import JSON
from dra_core.wire.pods import created_at, node_of
from dra_core.workloads.revisions import is_available


class NodeChoice(enum.Enum):
    """Which node a pod gets, of those whose score is near the best."""

    BEST = enum.auto()
    FIRST_NAME = enum.auto()
    LAST_NAME = enum.auto()
    RANDOM = enum.auto()


@dataclass(frozen=True, slots=True)
class TieBreaks:
    """One way of deciding everything that is left to chance.

    ``topic`` and ``text`` form the caveat if the result differs from the likely one.
    """

    topic: str = ""
    text: str = ""
    choice: NodeChoice = NodeChoice.BEST
    seed: int = 0
    #: Whether the pods that are made last reach the scheduler first.
    is_reversed: bool = False
    #: Whether pods that already wait get free devices before new pods do.
    pending_first: bool = True

    def node(self, scores: Mapping[str, int], pod_name: str) -> str:
        """Chooses a pod's node, given the score of each node on which it fits."""
        best = max(scores, key=scores.__getitem__)
        if self.choice is NodeChoice.BEST:
            return best
        near_best = [name for name, score in scores.items() if scores[best] - score < MAX_SCORE]
        return self._ordered(near_best, pod_name)[0]

    def in_order_of_removal(self, pods: Sequence[JSON]) -> list[JSON]:
        """Sorts pods in the order in which a ReplicaSet would delete them.

        First come pods that do not run, then those that share a node, and then the newest. Among
        pods of a similar age, a ReplicaSet chooses at random.
        """
        pods_per_node = Counter(map(node_of, pods))
        ordered = sorted(pods, key=created_at, reverse=True)
        if self.choice is not NodeChoice.BEST:
            ranks = {name: rank for rank, name in enumerate(self._ordered(list(pods_per_node), ""))}
            ordered.sort(key=lambda pod: ranks[node_of(pod)])
        ordered.sort(
            key=lambda pod: (bool(node_of(pod)), is_available(pod), -pods_per_node[node_of(pod)])
        )
        return ordered

    def _ordered(self, nodes: Sequence[str], salt: str) -> list[str]:
        """Sorts node names as ``choice`` says. The random order is fixed by seed and salt."""

        def random_key(node: str) -> bytes:
            return hashlib.sha256(repr((self.seed, salt, node)).encode()).digest()

        if self.choice is NodeChoice.RANDOM:
            return sorted(nodes, key=random_key)
        return sorted(nodes, reverse=self.choice is NodeChoice.LAST_NAME)


_NODES: Final = "which of several suitable nodes get or lose pods"
_ORDER: Final = "which of the new pods reach the scheduler first"
LIKELY: Final = TieBreaks()
REVERSED: Final = TieBreaks("order", _ORDER, is_reversed=True)
#: The alternatives most likely to change a result come first, since a large cluster leaves time for
#: only some.
OTHERS: Final = (
    TieBreaks("node-choice", _NODES, NodeChoice.LAST_NAME),
    REVERSED,
    TieBreaks(
        "rivals", "whether pods that already wait get free devices first", pending_first=False
    ),
    TieBreaks("node-choice", _NODES, NodeChoice.FIRST_NAME),
    *(TieBreaks("node-choice", _NODES, NodeChoice.RANDOM, seed) for seed in range(3)),
    TieBreaks("order", _ORDER, NodeChoice.LAST_NAME, is_reversed=True),
    TieBreaks("order", _ORDER, NodeChoice.FIRST_NAME, is_reversed=True),
)
