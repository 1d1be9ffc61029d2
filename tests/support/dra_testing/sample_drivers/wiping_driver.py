"""A driver whose two boards keep a tenant's data in a directory, until ``unprepare`` wipes it."""

import time
from pathlib import Path

from dra_driver import api

NAME = "boards.example.com"
BOARDS = ("board-0", "board-1")


class Boards:
    """The wipe fails while the option's folder has a file ``broken``.

    It hangs while there is a file such as ``board-0.hangs``, and so does ``prepare`` with
    ``board-0.dead``.
    """

    DRIVER_NAME, SUMMARY = NAME, "boards with memory"
    OPTIONS = (
        api.Option("folder", "", "has the memory of each board"),
        api.Option("label", "é", "is the variable LABEL"),
    )

    def __init__(self, context):
        self._node = context.node_name
        self._folder = Path(context.options()["folder"])
        self._label = context.options()["label"]

    def pools(self):
        return [api.Pool(self._node, tuple(api.Device(name, {"name": name}) for name in BOARDS))]

    def prepare(self, _claim, results):
        return [self._edits(result.device) for result in results]

    def _edits(self, board):
        while (self._folder / f"{board}.dead").exists():
            time.sleep(0.05)
        memory = self._folder / board
        memory.mkdir(exist_ok=True)
        memory.chmod(0o777)
        mounts = (
            api.Mount(str(memory), "/memory", ("rw",)),
            api.Mount(str(memory), "/view", ("noexec",)),
        )
        return api.ContainerEdits({"BOARD": board, "LABEL": self._label}, mounts=mounts)

    def unprepare(self, _claim, results):
        for result in results:
            while (self._folder / f"{result.device}.hangs").exists():
                time.sleep(0.05)
            if (self._folder / "broken").exists():
                raise api.PreparationFailed(f"{result.device}: the wipe failed")
            for file in (self._folder / result.device).glob("*"):
                file.unlink()


if __name__ == "__main__":
    raise SystemExit(api.main(profiles={"boards": Boards}))
