"""The guest's disk: a copy of Debian with a network and the agent, to which a test can add."""

from __future__ import annotations

import platform
import shutil
import subprocess
import sys
from pathlib import Path

from dra_testing.guest import debian
from testcluster import packages
from testcluster.errors import Unavailable
from testcluster.progress import Progress
from testcluster.repository import REPOSITORY

#: The guest is in the network of Services, so it reaches the API server without kube-proxy.
NETWORK = "10.96.0.0/24"
ADDRESS = "10.96.0.15"
_GATEWAY = "10.96.0.2"
_PROGRAMS = {
    "qemu-system-x86": "qemu-system-x86_64",
    "busybox-static": "busybox",
    "e2fsprogs": "mke2fs",
}
_SUPPORT = REPOSITORY / "tests/support"
#: Our services need these when they start. udev loads the other drivers.
_MODULES = ("virtio_net", "9pnet_virtio")
_UNUSED_UNITS = ("getty.target", "timers.target", "e2scrub_reap.service", "ldconfig.service")
_NETWORK_UNIT = f"""
[Unit]
After=systemd-modules-load.service
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=ip address add {ADDRESS}/24 dev eth0
ExecStart=ip link set eth0 up
ExecStart=ip route add default via {_GATEWAY}
"""
#: The agent runs this machine's Python, whose files it sees read-only.
_AGENT_UNIT = f"""
[Unit]
After=network.service
FailureAction=poweroff-immediate
[Service]
StandardOutput=journal+console
PrivateMounts=yes
Environment=PYTHONPATH={_SUPPORT} TMPDIR=/run HOME=/run
ExecStart=sh -e /etc/agent.sh
"""
_AGENT_SCRIPT = f"""
mkdir -p /host /var/lib/agent /run/disk /run/containers
mount --bind /var/lib/agent /run/disk
mount -t tmpfs containers /run/containers  # /run has the option nodev
mount -t 9p -o trans=virtio,ro,cache=loose,msize=512000 root /host
for folder in proc sys dev run; do mount --rbind /$folder /host/$folder; done
exec chroot /host {sys.executable} -m dra_testing.guest.agent
"""


class Image:
    """The files of a disk, below ``root``."""

    def __init__(self, folder: Path) -> None:
        if platform.machine() != "x86_64":
            raise Unavailable("the guest runs the programs of this machine, which must be x86_64")
        packages.ensure(_PROGRAMS, Progress())
        cached = debian.ensure()
        self.kernel = cached / "kernel"
        self.initrd = cached / "initrd"
        self.root = folder / "root"
        packages.run("cp", "--archive", cached / "root", self.root)
        self._add_system()
        self._add_agent()

    def write(self, path: str, text: str) -> None:
        file = self.root / path.removeprefix("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def add_service(self, name: str, unit: str) -> None:
        """The service starts at each boot."""
        install = "[Install]\nWantedBy=multi-user.target\n"
        self.write(f"/etc/systemd/system/{name}.service", unit + install)
        self._systemctl("enable", name)

    def pack(self, disk: Path) -> None:
        """Moves the files into a new file system."""
        options = ("-q", "-t", "ext4", "-E", "lazy_itable_init=0", "-d", self.root)
        packages.run("mke2fs", *options, disk, "8G")
        shutil.rmtree(self.root)

    def _systemctl(self, *arguments: str) -> None:
        packages.run("chroot", self.root, "systemctl", *arguments)

    def _add_system(self) -> None:
        self.write("/etc/hostname", "localhost\n")
        self.write("/etc/hosts", "127.0.0.1 localhost\n")
        self.write("/etc/modules-load.d/guest.conf", "\n".join(_MODULES))
        self.add_service("network", _NETWORK_UNIT)
        self._systemctl("mask", *_UNUSED_UNITS)
        # Each boot would load a hundred profiles of desktop programs. containerd brings its own.
        for profile in (self.root / "etc/apparmor.d").iterdir():
            if profile.is_file():
                profile.unlink()

    def _add_agent(self) -> None:
        self.write("/etc/agent.sh", _AGENT_SCRIPT)
        self.add_service("agent", _AGENT_UNIT)
        # The guest cannot store what Python compiles, and would take minutes for it at each start.
        modules = "import dra_driver.app, dra_driver.profiles.host, dra_testing.guest.agent"
        subprocess.run([sys.executable, "-c", modules], env={"PYTHONPATH": _SUPPORT}, check=True)
