"""Runs the driver of ``examples/vfio`` in the guest, and starts it again whenever it is killed.

If the file ``KILL`` exists, the driver is killed just before it next binds a card. The file
``RESETS`` lists the functions that it has reset.
"""

import importlib
import os
import signal
import sys
from pathlib import Path

KILL = Path("/run/kill-before-bind")
RESETS = Path("/run/resets")
_PROJECT = Path(__file__).parents[4] / "examples/vfio"


def import_driver():
    sys.path.append(str(_PROJECT))
    importlib.import_module("dra_driver.app")
    return importlib.import_module("vfio_driver")


def _kill_before_bind(event, arguments):
    if event == "open" and str(arguments[0]).endswith("/bind") and KILL.exists():
        KILL.unlink()
        os.kill(os.getpid(), signal.SIGKILL)


def _record_reset(event, arguments):
    if event == "open" and str(arguments[0]).endswith("/reset"):
        with RESETS.open("a") as resets:
            resets.write(f"{Path(arguments[0]).parent.name}\n")


if __name__ == "__main__":
    driver = import_driver()  # only once, since it takes the emulator a minute
    while os.fork():
        if os.waitstatus_to_exitcode(os.wait()[1]) != -signal.SIGKILL:
            raise SystemExit("the driver has exited")
    sys.addaudithook(_kill_before_bind)
    sys.addaudithook(_record_reset)
    raise SystemExit(driver.main())
