"""Unplugs and plugs the devices of a capture, and numbers them as the kernel does."""

from __future__ import annotations

import itertools
import os
import re
import shutil

from dra_testing.host.host_tree import HostTree, captured

#: For nodes that get the lowest free number: their name, and the step of their minor number.
_NAMES = {
    r"ttyUSB\d+": (lambda n: f"ttyUSB{n}", 1),
    r"sg\d+": (lambda n: f"sg{n}", 1),
    r"sd[a-z]": (lambda n: f"sd{chr(ord('a') + n)}", 16),
}
#: Made-up platform devices, each with a render node and its kernel driver.
GPU, NPU = "fb000000.gpu", "fdab0000.npu"
_BOARD = {GPU: "panthor", NPU: "RKNPU"}


def _board_files(place):
    device = f"devices/platform/{place}"
    node = f"{device}/drm/renderD128"
    return {
        f"sys/bus/platform/devices/{place}": f"-> ../../../{device}",
        f"sys/{device}/driver": f"-> ../../../bus/platform/drivers/{_BOARD[place]}",
        f"sys/{device}/subsystem": "-> ../../../bus/platform",
        f"sys/{node}/dev": "226:128\n",
        f"sys/{node}/uevent": "MAJOR=226\nMINOR=128\nDEVNAME=dri/renderD128\n",
        f"sys/{node}/subsystem": "-> ../../../../../class/drm",
        "sys/dev/char/226:128": f"-> ../../{node}",
        "dev/dri/renderD128": "char 226 128",
        f"dev/dri/by-path/platform-{place}-render": "-> ../renderD128",
    }


class Kernel(HostTree):
    """A device is given by its USB port or PCI address in the capture ``all``, or is GPU or NPU."""

    def __init__(self, folder, capture="all"):
        super().__init__(folder, capture)

    def boot(self, capture="all"):
        self.files = {}
        super().boot(capture)

    def write(self, files):
        self.files |= files
        super().write(files)

    def remove(self, *places):
        """``places`` are where the devices are now."""
        for place in places:
            part, folders = _part(self.files, place)
            for name in part:
                del self.files[name]
                (self.root / name).unlink()
            for folder in folders:
                shutil.rmtree(self.root / folder)

    def plug(self, *places, port="", serial=""):
        """With ``port`` a USB device goes into another port; with ``serial`` it is another one."""
        for place in places:
            source = _board_files(place) if place in _BOARD else captured("all")
            part, (folder, *_) = _part(source, place)
            if serial:
                part[f"{folder}/serial"] = f"{serial}\n"
            words = {place: port or place}
            for name, values in _nodes(part).items():
                old, major, minor = values["DEVNAME"], values["MAJOR"], values["MINOR"]
                new, free = self._numbered(old, major, int(minor))
                part[name] = f"MAJOR={major}\nMINOR={free}\nDEVNAME={old}\n"
                words |= {old: new, f"{major}:{minor}": f"{major}:{free}"}
                words[f"{major} {minor}"] = f"{major} {free}"
                if old.startswith("dri/"):
                    words[old[4:]] = new[4:]
                if old.startswith("vfio/"):
                    words[f"iommu_groups/{old[5:]}"] = f"iommu_groups/{new[5:]}"
            pattern = re.compile(rf"(?<![\w.:-])({'|'.join(map(re.escape, words))})(?![\w.])")

            def renamed(text, pattern=pattern, words=words):
                return pattern.sub(lambda match: words[match[0]], text)

            files = {renamed(name): renamed(text) for name, text in part.items()}
            self.write({name: text for name, text in files.items() if name not in self.files})

    def links_to(self, paths):
        """udev's names for these nodes, each with its node."""
        links = (name for name in self.files if name.startswith("dev/") and "/by-" in name)
        targets = {f"/{link}": f"/{_target(self.files, link)}" for link in links}
        return {link: target for link, target in targets.items() if target in paths}

    def _numbered(self, name, major, minor):
        def lowest(path, start=0):
            return next(n for n in itertools.count(start) if path(n) not in self.files)

        for pattern, (named, step) in _NAMES.items():
            if re.fullmatch(pattern, name):
                free = lowest(lambda n, named=named: f"dev/{named(n)}")
                return named(free), free * step
        if name.startswith("dri/renderD"):
            free = lowest(lambda n: f"dev/dri/renderD{n}", 128)
            return f"dri/renderD{free}", free
        if name.startswith("bus/usb/"):
            free = lowest(lambda n: f"sys/dev/char/{major}:{n}", minor // 128 * 128)
            return f"{name[:-3]}{free % 128 + 1:03}", free
        if name.startswith("vfio/"):
            links = (text for path, text in self.files.items() if path.endswith("/iommu_group"))
            used = {int(text.rpartition("/")[2]) for text in links}
            group = min(set(range(len(used) + 1)) - used)
            return f"vfio/{group}", lowest(lambda n: f"sys/dev/char/{major}:{n}")
        return name, minor


def _nodes(files):
    """The values in each file ``uevent`` of a device node."""
    texts = {n: t for n, t in files.items() if n.endswith("/uevent") and "DEVNAME" in t}
    return {n: dict(line.split("=", 1) for line in t.splitlines()) for n, t in texts.items()}


def _target(files, link):
    return os.path.normpath(f"{link}/../{files[link][3:]}")


def _part(files, place):
    """Returns the files of a device, with its nodes and the links to them; and its folders."""
    links = (f"sys/bus/{bus}/devices/{place}" for bus in ("usb", "pci", "platform"))
    folders = [_target(files, link) for link in links if link in files]
    group = files.get(f"{folders[0]}/iommu_group", "").rpartition("/")[2]
    if f"dev/vfio/{group}" in files:
        folders.append(f"sys/devices/virtual/vfio/{group}")
    inside = tuple(f"{folder}/" for folder in folders)
    part = {name: text for name, text in files.items() if name.startswith(inside)}
    nodes = [f"dev/{values['DEVNAME']}" for values in _nodes(part).values()]
    part |= {name: files[name] for name in nodes}
    for name, text in files.items():
        if text.startswith("-> ") and not name.startswith("sys/devices/"):
            target = _target(files, name)
            if target in nodes or f"{target}/".startswith(inside):
                part[name] = text
    return part, folders
