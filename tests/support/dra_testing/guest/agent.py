"""A service of the guest that runs commands for the test outside.

On a guest without Kubernetes, it also acts as kubelet, runtime and container.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import select
import socket
import struct
import subprocess
import sys
import termios
import threading
import traceback
import tty
from pathlib import Path

from dra_testing.driver.kubelet import Claim, Kubelet
from dra_testing.guest import capture, gadgets

DRIVER = "host.dragoman.internal"
ROOT, CDI, LOG = Path("/run/disk/kubelet"), Path("/run/cdi"), Path("/run/driver.log")
_API_SERVER = "10.96.0.1", 443
#: Requests of linux/vfio.h and sound/asound.h.
_SET_IOMMU, _SET_CONTAINER, _GET_DEVICE, _CARD_INFO = 0x3B66, 0x3B68, 0x3B6A, 0x81785501

plug_gadget, unplug_gadget, archive = gadgets.plug, gadgets.unplug, capture.archive


def shell(script):
    """Runs the script on the guest's own files; the agent sees those of the machine outside."""
    command = ["nsenter", "--target=1", "--mount", "/bin/sh", "-ec", script]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def forward(port):
    """The API server answers only to the address that it has outside."""
    listener = socket.create_server(("127.0.0.1", port))

    def copy(source, target):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)

    def serve():
        while True:
            pair = listener.accept()[0], socket.create_connection(_API_SERVER)
            for ends in (pair, pair[::-1]):
                threading.Thread(target=copy, args=ends).start()

    threading.Thread(target=serve).start()


def start_driver(*arguments):
    ROOT.mkdir(exist_ok=True)
    command = [sys.executable, "-m", "dra_driver", "--profile=host", *arguments]
    with LOG.open("a") as log:
        subprocess.Popen([*command, f"--kubelet-root={ROOT}", f"--cdi-dir={CDI}"], stderr=log)


def kubelet(method, fields):
    """Returns the error of ``prepare`` or ``unprepare``."""
    caller = Kubelet(ROOT / "plugins" / DRIVER / "dra.sock", Path())
    claim = Claim(*fields)  # JSON has turned it into a list
    return getattr(caller, method)(claim, timeout=120.0)[claim.uid].error


def start_container(uid, name):
    """Makes nodes as a runtime does. Returns their paths, or None if it would fail."""
    try:
        devices = json.loads((CDI / f"k8s.{DRIVER}-claim_{uid}.json").read_text())["devices"]
        nodes = [node for device in devices for node in device["containerEdits"]["deviceNodes"]]
        found = {node["path"]: Path(node["hostPath"]).stat() for node in nodes}
    except FileNotFoundError:
        return None
    for path, status in found.items():
        inside = _inside(name, path)
        inside.parent.mkdir(parents=True, exist_ok=True)
        inside.unlink(missing_ok=True)
        os.mknod(inside, status.st_mode, status.st_rdev)
    return list(found)


def _inside(container, path):
    return Path(f"/run/containers/{container}{path}")


@contextlib.contextmanager
def _opened(container, path):
    descriptor = os.open(_inside(container, path), os.O_RDWR | os.O_NOCTTY | os.O_NONBLOCK)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def read_serial(container, path):
    with _opened(container, path) as line:
        tty.setraw(line, termios.TCSAFLUSH)
        os.write(line, b"?\n")
        answer = b""
        while not answer.endswith(b"\n") and select.select([line], [], [], 30.0)[0]:
            answer += os.read(line, 64)
    return answer.decode().strip()


def read_disk(container, path):
    with _opened(container, path) as disk:
        return os.read(disk, 512).partition(b"\n")[0].decode()


def read_sound_card(container, path):
    with _opened(container, path) as control:
        return fcntl.ioctl(control, _CARD_INFO, bytes(376))[72:152].rstrip(b"\0").decode()


def read_vfio(container, path):
    """Returns the addresses of the functions that the group lets the container open."""
    found = []
    with _opened(container, "/dev/vfio/vfio") as vfio, _opened(container, path) as group:
        fcntl.ioctl(group, _SET_CONTAINER, struct.pack("i", vfio))
        fcntl.ioctl(vfio, _SET_IOMMU, 1)
        for function in sorted(Path("/sys/bus/pci/drivers/vfio-pci").glob("0000:*")):
            with contextlib.suppress(OSError):
                os.close(fcntl.ioctl(group, _GET_DEVICE, bytearray(f"{function.name}\0".encode())))
                found.append(function.name)
    return found


def main():
    (port,) = Path("/dev").glob("vport*")
    descriptor = os.open(port, os.O_RDWR)  # only one can be open
    with os.fdopen(descriptor, "rb") as requests, os.fdopen(descriptor, "wb") as answers:
        for line in requests:
            function, *arguments = json.loads(line)
            try:
                answer = globals()[function](*arguments), ""
            except Exception:  # noqa: BLE001 - the test shows it
                answer = None, traceback.format_exc()
            answers.write(json.dumps(answer).encode() + b"\n")
            answers.flush()


if __name__ == "__main__":
    main()
