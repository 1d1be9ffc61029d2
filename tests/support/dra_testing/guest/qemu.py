"""A machine in QEMU, without KVM, whose USB and PCI devices a test plugs in and out.

It has four CPUs in two NUMA nodes, and reaches only an API server on this machine's loopback.
"""

from __future__ import annotations

import contextlib
import json
import socket
import subprocess
import threading
from collections.abc import Sequence
from pathlib import Path

from dra_testing.guest.image import NETWORK, Image
from testcluster import network, packages

_BOOT = "console=ttyS0 quiet panic=-1 net.ifnames=0 intel_iommu=on iommu=pt"
#: These spare the emulator work. With fixed addresses, it translates a library only once.
_FASTER = """
mitigations=off nokaslr norandmaps nowatchdog no_timer_check cryptomgr.notests tsc=reliable
numa_balancing=disable init_on_alloc=0
"""
_PATIENCE = 1200.0
_PROCESSORS = {
    "accel": ["tcg,thread=single,tb-size=1024"],
    # The guest's clock follows its instructions, so probes and timeouts hold on a busy machine.
    "icount": ["shift=0,sleep=on"],
    "cpu": ["Nehalem"],
    "smp": ["4,sockets=2,cores=2"],
    "m": ["4G"],
    "object": ["memory-backend-ram,id=ram0,size=2G", "memory-backend-ram,id=ram1,size=2G"],
    "numa": ["node,cpus=0-1,memdev=ram0", "node,cpus=2-3,memdev=ram1"],
}
#: What is always there. Behind the bridge, two functions are in one IOMMU group.
_BOARD = """
intel-iommu,intremap=off
virtio-gpu-pci,addr=2.0
qemu-xhci,id=xhci,p2=8,p3=8,addr=3.0
usb-hub,bus=xhci.0,port=1
usb-kbd,bus=xhci.0,port=2
nvme,drive=scratch,serial=NVME-ONE,addr=4.0
ide-hd,drive=system,serial=SYSTEMDISK
pcie-root-port,id=slot1,chassis=1,addr=6.0
pcie-root-port,id=slot2,chassis=2,addr=7.0
pcie-root-port,id=slot3,chassis=3,addr=8.0
pcie-pci-bridge,id=bridge,bus=slot3
e1000e,bus=bridge,addr=1.0,multifunction=on,romfile=
e1000e,bus=bridge,addr=1.1,romfile=
virtio-9p-pci,fsdev=root,mount_tag=root,addr=10.0
virtio-serial-pci,addr=11.0
virtserialport,chardev=agent
virtio-net-pci,netdev=net,addr=12.0,romfile=
"""
#: A serial adapter answers with its name, and a USB disk begins with it. The twins have one number.
ADAPTERS = {
    "meter": ("1.1", "METER001"),
    "relay": ("1.2", "RELAY002"),
    "twin1": ("1.3", "A50285BI"),
    "twin2": ("1.4", "A50285BI"),
    "stranger": ("1.5", "OTHER005"),
}
DISKS = {"photos": ("3", "STICK123"), "backup": ("5", "STICK456")}
DEVICES = {
    **{
        name: {"driver": "usb-serial", "port": port, "serial": serial, "chardev": name}
        for name, (port, serial) in ADAPTERS.items()
    },
    **{
        name: {"driver": "usb-storage", "port": port, "serial": serial, "drive": name}
        for name, (port, serial) in DISKS.items()
    },
    "speaker": {"driver": "usb-audio", "port": "4", "audiodev": "sound"},
    **{f"card{n}": {"driver": "nvme", "bus": f"slot{n}", "serial": f"CARD{n}"} for n in (1, 2)},
    # These two can be reset and are no storage. They take the slots of the two above.
    "nic": {"driver": "e1000e", "bus": "slot1", "romfile": ""},
    "rng": {"driver": "virtio-rng-pci", "bus": "slot2"},
    # Two cards of two functions each, for the same slots. They must be there at boot.
    "gpu": {"driver": "virtio-gpu-pci", "bus": "slot1", "addr": "0.0", "multifunction": True},
    "gpu-audio": {"driver": "intel-hda", "bus": "slot1", "addr": "0.1"},
    "display": {
        "driver": "bochs-display",
        "bus": "slot2",
        "addr": "0.0",
        "multifunction": True,
        "romfile": "",
    },
    "display-rng": {"driver": "virtio-rng-pci", "bus": "slot2", "addr": "0.1"},
}


class Guest:
    """The guest reaches ``api_port`` as the Service ``kubernetes``.

    This machine reaches each of the guest's ``open_ports`` at the same port on loopback.
    """

    def __init__(
        self, folder: Path, image: Image, api_port: int, open_ports: Sequence[int] = ()
    ) -> None:
        self._folder = folder
        self._kernel, self._initrd = image.kernel, image.initrd
        self._network = _network(api_port, open_ports)
        self._running = contextlib.ExitStack()
        image.pack(folder / "system")
        for name in DISKS:
            (folder / name).write_bytes(f"{name}\n".encode().ljust(2**20, b"\0"))

    def boot(self, *cards: str) -> None:
        """Switch the machine on, with these PCI cards and no USB device but hub and keyboard."""
        ends = {name: socket.socketpair() for name in ("agent", "monitor", *ADAPTERS)}
        disks = ("system", *DISKS)
        options = {
            "machine": ["q35"],
            **_PROCESSORS,
            "display": ["none"],
            "kernel": [self._kernel],
            "initrd": [self._initrd],
            "append": [" ".join([_BOOT, *_FASTER.split()])],
            "serial": [f"file:{self._folder}/console"],
            "chardev": [f"socket,id={name},fd={pair[1].fileno()}" for name, pair in ends.items()],
            "mon": ["monitor,mode=control"],
            "audiodev": ["none,id=sound"],
            "netdev": [self._network],
            "fsdev": ["local,id=root,path=/,security_model=none,readonly=on,multidevs=remap"],
            "blockdev": [
                "null-co,node-name=scratch,size=67108864,read-zeroes=on",
                *(_file(self._folder / name) for name in disks),
            ],
            "device": [*_BOARD.split(), *(json.dumps(DEVICES[c] | {"id": c}) for c in cards)],
        }
        # QEMU also ends if pytest is killed.
        command = ["setpriv", "--pdeathsig=KILL", "qemu-system-x86_64", "-nodefaults", "-no-reboot"]
        command += [w for key, values in options.items() for v in values for w in (f"-{key}", v)]
        theirs = [pair[1].fileno() for pair in ends.values()]
        process = subprocess.Popen(list(map(str, command)), pass_fds=theirs)
        files = {}
        for name, (ours, other) in ends.items():
            other.close()
            ours.settimeout(None if name in ADAPTERS else _PATIENCE)
            with ours:
                files[name] = self._running.enter_context(ours.makefile("rwb"))
        for name in ADAPTERS:
            thread = threading.Thread(target=_answer, args=(files[name], name))
            thread.start()
            self._running.callback(thread.join)
        self._running.callback(process.wait)
        self._running.callback(process.kill)
        self._agent, self._monitor = files["agent"], files["monitor"]
        self._command("qmp_capabilities")
        self.call("shell", "udevadm settle")

    def switch_off(self) -> None:
        """Cuts the power: what the guest has not written to its disk is lost."""
        self._running.close()

    def plug(self, name: str) -> None:
        self._command("device_add", **{"id": name, "bus": "xhci.0", **DEVICES[name]})

    def unplug(self, name: str) -> None:
        self._command("device_del", id=name)

    def _command(self, name: str, **arguments: str) -> None:
        _send(self._monitor, {"execute": name, "arguments": arguments})
        while "return" not in (answer := json.loads(self._monitor.readline())):
            assert "error" not in answer, answer

    def call(self, function: str, *arguments: object):
        """Returns the result of a function of ``agent`` in the guest."""
        _send(self._agent, [function, *arguments])
        line = self._agent.readline()
        assert line, f"the guest has ended: {(self._folder / 'console').read_text()[-4000:]}"
        result, error = json.loads(line)
        assert not error, error
        return result


def _network(api_port: int, open_ports: Sequence[int]) -> str:
    connect = f"{packages.program('busybox')} nc {network.LOOPBACK} {api_port}"
    settings = ["user", "id=net", "restrict=on", "ipv6=off", f"net={NETWORK}"]
    settings.append(f"guestfwd=tcp:{network.FIRST_SERVICE}:443-cmd:{connect}")
    settings += [f"hostfwd=tcp:{network.LOOPBACK}:{port}-:{port}" for port in open_ports]
    return ",".join(settings)


def _file(disk: Path) -> str:
    """This machine's page cache outlives QEMU, so it need not be flushed."""
    return f"file,node-name={disk.name},filename={disk},cache.no-flush=on"


def _send(file, message: object) -> None:
    file.write(json.dumps(message).encode() + b"\n")
    file.flush()


def _answer(line, name: str) -> None:
    with contextlib.suppress(OSError):
        while line.readline():
            line.write(f"{name}\n".encode())
            line.flush()
