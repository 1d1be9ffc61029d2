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
import stat
import struct
import subprocess
import sys
import termios
import threading
import traceback
import tty
from pathlib import Path

from dra_testing.driver import kubevirt
from dra_testing.driver.kubelet import Claim, Kubelet
from dra_testing.guest import capture, gadgets, inner_qemu

DRIVER = "host.dragoman.internal"
ROOT, CDI, LOG = Path("/run/disk/kubelet"), Path("/run/cdi"), Path("/run/driver.log")
_API_SERVER = "10.96.0.1", 443
#: Requests of linux/vfio.h and sound/asound.h.
_SET_IOMMU, _SET_CONTAINER, _GET_DEVICE, _CARD_INFO = 0x3B66, 0x3B68, 0x3B6A, 0x81785501
#: Where the file of a VFIO device has the PCI configuration space.
_CONFIG_SPACE = 7 << 40
_holders = []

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
    start_module("dra_driver", "--profile=host", *arguments)


def start_module(module, *arguments):
    ROOT.mkdir(exist_ok=True)
    command = [sys.executable, "-m", module, *arguments]
    with LOG.open("a") as log:
        subprocess.Popen([*command, f"--kubelet-root={ROOT}", f"--cdi-dir={CDI}"], stderr=log)


def kubelet(method, fields, driver=DRIVER):
    """Returns the error of ``prepare`` or ``unprepare``."""
    caller = Kubelet(ROOT / "plugins" / driver / "dra.sock", Path())
    claim = Claim(*fields)  # JSON has turned it into a list
    return getattr(caller, method)(claim, timeout=120.0)[claim.uid].error


def start_container(uid, name, driver=DRIVER):
    """Makes nodes as a runtime does. Returns their paths, or None if it would fail."""
    try:
        devices = _cdi_devices(uid, driver)
        nodes = [node for device in devices for node in device["containerEdits"]["deviceNodes"]]
        found = {node["path"]: _mode_and_number(node) for node in nodes}
    except FileNotFoundError:
        return None
    for path, (mode, number) in found.items():
        inside = _inside(name, path)
        inside.parent.mkdir(parents=True, exist_ok=True)
        inside.unlink(missing_ok=True)
        os.mknod(inside, mode, number)
    return list(found)


def run_machine(fields, driver, owner, lockable_mib):
    """Runs QEMU with the files and the address of a claim's request ``r``, as KubeVirt does."""
    claim = Claim(*fields)
    (device,) = _cdi_devices(claim.uid, driver)
    mounts = kubevirt.mounts_of(device["containerEdits"])
    address = kubevirt.pci_address(mounts, f"resourceclaims/{claim.name}", "r")
    assert start_container(claim.uid, claim.uid, driver)
    return inner_qemu.run(_inside(claim.uid, "/dev/vfio"), address, owner, lockable_mib)


def _cdi_devices(uid, driver):
    return json.loads((CDI / f"k8s.{driver}-claim_{uid}.json").read_text())["devices"]


def _mode_and_number(node):
    if "hostPath" in node:
        status = Path(node["hostPath"]).stat()
        return status.st_mode, status.st_rdev
    kind = {"b": stat.S_IFBLK, "c": stat.S_IFCHR}[node["type"]]
    return kind | node["fileMode"], os.makedev(node["major"], node.get("minor", 0))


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


@contextlib.contextmanager
def _vfio_group(container, path):
    with _opened(container, "/dev/vfio/vfio") as vfio, _opened(container, path) as group:
        fcntl.ioctl(group, _SET_CONTAINER, struct.pack("i", vfio))
        fcntl.ioctl(vfio, _SET_IOMMU, 1)
        yield group


@contextlib.contextmanager
def _vfio_device(group, address):
    device = fcntl.ioctl(group, _GET_DEVICE, bytearray(f"{address}\0".encode()))
    try:
        yield device
    finally:
        os.close(device)


def read_vfio(container, path):
    """Returns the addresses of the functions that the group lets the container open."""
    found = []
    with _vfio_group(container, path) as group:
        for function in sorted(Path("/sys/bus/pci/drivers/vfio-pci").glob("0000:*")):
            with contextlib.suppress(OSError), _vfio_device(group, function.name):
                found.append(function.name)
    return found


def read_pci_ids(container, path, address):
    """Returns the vendor and device IDs, as the card itself reports them."""
    with _vfio_group(container, path) as group, _vfio_device(group, address) as device:
        return "{:04x}:{:04x}".format(*struct.unpack("<HH", os.pread(device, 4, _CONFIG_SPACE)))


def start_holder(container, path, address):
    """Starts a process that has the device open, but not the file of its group."""
    with _vfio_group(container, path) as group, _vfio_device(group, address) as device:
        _holders.append(subprocess.Popen(["sleep", "1d"], pass_fds=[device]))


def end_holder():
    holder = _holders.pop()
    holder.kill()
    holder.wait()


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
