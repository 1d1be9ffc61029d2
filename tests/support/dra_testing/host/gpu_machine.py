"""A machine with NVIDIA cards that can change, and that knows which card a container opens.

It shares no logic with the drivers. It serves the profile ``host``, and the stand-in for NVML of
``examples/nvml``.
"""

import itertools
import json
import os
from dataclasses import dataclass, field

from dra_testing.host import nvidia_machine
from dra_testing.host.host_tree import HostTree

KIND = "nvidia.com/gpu"
_GPU_MAJOR, _CAPS_MAJOR, _DRM_MAJOR = 195, 236, 226
_TIMES = itertools.count(1)


@dataclass(eq=False)
class Card:
    number: int
    #: The UUIDs of its MIG instances.
    instances: list[str] = field(default_factory=list)
    _layouts: int = 0

    @property
    def uuid(self):
        return f"GPU-{self.number:08x}-0000-4000-8000-000000000000"

    def partition(self, count):
        """New instances have new UUIDs. A count of 0 turns MIG off."""
        self._layouts += 1
        prefix = f"MIG-{self.number:08x}-{self._layouts:04x}-4000-8000"
        self.instances = [f"{prefix}-{number:012x}" for number in range(count)]
        return self


def card_number(uuid):
    """Returns the number of the card to which a GPU's or an instance's UUID belongs."""
    return int(uuid.split("-")[1], 16)


def _write(file, text):
    """A test can rewrite a file within one tick of the kernel's clock."""
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    seconds = next(_TIMES)
    os.utime(file, (seconds, seconds))


def _node(path, major, minor):
    return {"path": path, "major": major, "minor": minor}


def _caps(minor, instance):
    first = 3 + 135 * minor + 9 * instance
    return [_node(f"/dev/nvidia-caps/nvidia-cap{n}", _CAPS_MAJOR, n) for n in (first, first + 1)]


class GpuMachine:
    """``slots`` has the card in each slot. ``etc`` is /etc/cdi, and ``run`` is /var/run/cdi."""

    def __init__(self, folder, run, cards, *, has_drm=False):
        self.tree = HostTree(folder)
        self.etc = folder / "etc"
        self.run = run
        self.slots = dict(enumerate(cards))
        self.has_drm = has_drm
        #: By spec file: the nodes of each device that a runtime finds in it.
        self._specs = {}
        _write(folder / "sets.yaml", nvidia_machine.RECIPE)
        shared = {"dev": str(self.tree.dev), "cdi": str(self.etc)}
        sysfs = str(self.tree.sys)
        self.host_options = shared | {"sets": str(folder / "sets.yaml"), "sysfs": sysfs}
        self.nvml_options = shared | {"sys": sysfs}
        self.boot()

    def boot(self, *, knows_uuids=True):
        """The kernel numbers the cards in the order of their slots."""
        self.tree.boot()
        self.cards = [self.slots[slot] for slot in sorted(self.slots)]
        self._addresses = [f"0000:{slot + 0x10:02x}:00.0" for slot in sorted(self.slots)]
        for minor, address in enumerate(self._addresses):
            folder = f"/devices/pci0000:00/{address}"
            self.tree.device(folder, {"vendor": "0x10de", "device": "0x2330", "numa_node": "-1"})
            for node in self._drm_nodes(minor):
                name = node["path"].removeprefix("/dev/dri/")
                self.tree.node(f"{folder}/drm/{name}", f"dri/{name}", 226, node["minor"], "drm")
        self.update(knows_uuids=knows_uuids)

    def update(self, *, knows_uuids=True):
        """Bring /dev, /proc and NVML up to date. Some cards tell their UUID only once opened."""
        for node in itertools.chain(*self._entries().values()):
            nvidia_machine.device_file(self.tree, node["path"], node["major"], node["minor"])
        gpus = []
        for minor, (card, address) in enumerate(zip(self.cards, self._addresses, strict=True)):
            uuid = card.uuid if knows_uuids else "GPU-????????-????-????-????-????????????"
            text = f"Model: \t H100\nGPU UUID: \t {uuid}\nDevice Minor: \t {minor}\n"
            _write(self.tree.proc / "driver/nvidia/gpus" / address / "information", text)
            mig = [{"uuid": uuid, "name": "H100 MIG 1g.10gb"} for uuid in card.instances]
            gpus.append({"uuid": card.uuid, "minor": minor, "bus": address, "mig": mig or None})
        _write(self.tree.root / "gpus.json", json.dumps(gpus))

    def _drm_nodes(self, minor):
        numbers = {f"card{minor}": minor, f"renderD{128 + minor}": 128 + minor}
        nodes = [_node(f"/dev/dri/{name}", _DRM_MAJOR, n) for name, n in numbers.items()]
        return nodes if self.has_drm else []

    def _entries(self):
        """Returns the nodes of each GPU or instance, by its index and its UUID."""
        entries = {}
        for minor, card in enumerate(self.cards):
            gpu = _node(f"/dev/nvidia{minor}", _GPU_MAJOR, minor)
            if not card.instances:
                entries[str(minor), card.uuid] = [gpu, *self._drm_nodes(minor)]
            for number, uuid in enumerate(card.instances):
                entries[f"{minor}:{number}", uuid] = [gpu, *_caps(minor, number)]
        return entries

    def uuids(self):
        return {uuid for _, uuid in self._entries()}

    def generate(self, folder, name="nvidia.json", *, has_uuids=True, share=1.0):
        """Write what nvidia-ctk would. With ``share``, the file has only its first devices."""
        entries = self._entries()
        devices = [(index, nodes) for (index, _), nodes in entries.items()]
        if has_uuids:
            devices += [(uuid, nodes) for (_, uuid), nodes in entries.items()]
        by_path = {node["path"]: node for nodes in entries.values() for node in nodes}
        devices.append(("all", list(by_path.values())))
        devices = devices[: max(1, int(len(devices) * share))]
        items = [{"name": key, "containerEdits": {"deviceNodes": nodes}} for key, nodes in devices]
        _write(folder / name, json.dumps({"cdiVersion": "0.5.0", "kind": KIND, "devices": items}))
        self._specs[folder / name] = dict(devices)

    def damage(self, folder):
        _write(folder / "nvidia.json", '{"cdiVersion": "0.5.0", "devices": [{')
        self._specs[folder / "nvidia.json"] = {}

    def remove_specs(self, folder):
        for file in [file for file in self._specs if file.parent == folder]:
            file.unlink(missing_ok=True)
            del self._specs[file]

    def resolve(self, cdi_name):
        """Returns the nodes that a runtime gives a container, or None if that cannot start."""
        name = cdi_name.removeprefix(f"{KIND}=")
        in_run, in_etc = self._definitions(self.run, name), self._definitions(self.etc, name)
        if len(in_run) > 1 or len(in_etc) > 1:  # even a conflict that the later folder overrides
            return None
        return next(iter(in_run + in_etc), None)

    def _definitions(self, folder, name):
        specs = (devices for file, devices in self._specs.items() if file.parent == folder)
        return [devices[name] for devices in specs if name in devices]

    def has_correct_spec(self):
        """Returns whether one folder gives each GPU and instance its nodes, under its UUID."""
        is_in_run = any(devices for file, devices in self._specs.items() if file.parent == self.run)
        folder = self.run if is_in_run else self.etc
        return all(
            self._definitions(folder, uuid) and self.resolve(uuid) == nodes
            for (_, uuid), nodes in self._entries().items()
        )

    def opened(self, nodes):
        """Returns the card that these nodes open now, and the UUID of its usable part, if any."""
        minor = nodes[0]["minor"]
        if minor >= len(self.cards):
            return None, None
        card = self.cards[minor]
        if not card.instances:
            return card, card.uuid
        for number, uuid in enumerate(card.instances):
            if nodes[1:] == _caps(minor, number):
                return card, uuid
        return card, None
