"""A virtual machine inside the guest, which takes a card through VFIO and runs no code.

The agent sees the files of the machine outside, and so its QEMU.
"""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path

#: KubeVirt runs QEMU as this user and group.
USER = 107
_MACHINE = "-nodefaults -display none -S -machine q35 -accel tcg,tb-size=8 -m 32 -qmp stdio"
_COMMANDS = ("qmp_capabilities", "query-pci", "quit")
_MIB = 2**20


def run(files: Path, address: str, owner: int, lockable_mib: int) -> str:
    """Returns the IDs that ``query-pci`` shows for the card, or else QEMU's error.

    QEMU has the folder ``files`` as its /dev/vfio, and those files belong to ``owner``.
    """
    for file in files.iterdir():
        os.chown(file, owner, owner)
    command = [
        *("unshare", "--mount", "sh", "-ec", 'mount --bind "$0" /dev/vfio; exec "$@"', str(files)),
        *("prlimit", f"--memlock={lockable_mib * _MIB}"),
        *("setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups"),
        *("qemu-system-x86_64", *_MACHINE.split()),
        *("-device", f"vfio-pci,id=card,host={address},rombar=0"),
    ]
    requests = "".join(json.dumps({"execute": name}) + "\n" for name in _COMMANDS)
    done = subprocess.run(command, input=requests, capture_output=True, text=True, check=False)
    if done.returncode:
        return done.stderr
    messages = map(json.loads, done.stdout.splitlines())
    _, (bus,), *_ = [message["return"] for message in messages if "return" in message]
    (ids,) = [device["id"] for device in bus["devices"] if device["qdev_id"] == "card"]
    return f"{ids['vendor']:04x}:{ids['device']:04x}"
