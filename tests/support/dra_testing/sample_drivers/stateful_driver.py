"""A driver whose boards keep state: ``prepare`` switches one, and ``unprepare`` wipes it.

In the option's folder, ``BOARD/`` is the memory, which survives a reboot, and ``BOARD.switched`` is
the mode, which does not. The files ``hangs-BOARD``, ``refuses-BOARD`` and ``slow`` are faults.
"""

import threading
import time
from pathlib import Path

from dra_driver import api
from dra_testing.sample_drivers import faulty_driver

NAME = "stateful.example.com"
BOARDS = ("board-0", "board-1", "board-2")
FOLDER = api.Option("folder", "", "has the hardware", Path)


def note(folder, *words):
    with (folder / "history").open("a") as file:
        file.write(" ".join(map(str, words)) + "\n")


class StatefulDriver:
    DRIVER_NAME = NAME
    SUMMARY = "boards with a memory and a mode"
    OPTIONS = (FOLDER,)

    def __init__(self, context):
        faulty_driver.shorten_timers()
        self._context = context
        self._folder = context.option(FOLDER)
        (self._folder / "hung").unlink(missing_ok=True)

    def pools(self):
        devices = [api.Device(board, {"name": board}) for board in BOARDS]
        return [api.Pool(self._context.node_name, devices)]

    def prepare(self, claim, results):
        for result in results:
            note(self._folder, "prepare", result.device, claim.reference.name)
            if not result.admin_access:
                (self._folder / f"{result.device}.switched").touch()
                self._work(result.device)
        return [api.ContainerEdits({"BOARD": result.device}) for result in results]

    def unprepare(self, claim, results):
        for result in results:
            if not result.admin_access:
                note(self._folder, "wipe", result.device, claim.name)
                self._wipe(result.device)
                note(self._folder, "wiped", result.device, claim.name)

    def _wipe(self, board):
        (self._folder / f"{board}.switched").unlink(missing_ok=True)
        if (self._folder / f"hangs-{board}").exists():
            (self._folder / "hung").touch()
            threading.Event().wait()  # as in the kernel, the end of the fault does not end the call
        self._work(board)
        for file in (self._folder / board).iterdir():
            file.unlink()

    def _work(self, board):
        time.sleep(0.7 if (self._folder / "slow").exists() else 0.005)
        if (self._folder / f"refuses-{board}").exists():
            raise api.PreparationFailed(f"{board} does not answer")
