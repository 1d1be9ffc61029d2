"""Gives a HostTree the files of NVIDIA's kernel module, and a CDI spec that nvidia-ctk wrote."""

import itertools
import os
import shutil

import yaml

from testcluster.repository import TEST_DATA

RECORDINGS = TEST_DATA / "host/nvidia"
#: The recordings have the cards a to d.
ADDRESSES = {
    "a": "0000:1a:00.0",
    "b": "0000:1b:00.0",
    "c": "0000:4a:00.0",
    "d": "0000:4b:00.0",
    "e": "0000:7a:00.0",
}
MODEL = "NVIDIA H100 80GB HBM3"
RECIPE = 'sets: {gpu: {cdi: "nvidia.com/gpu=*", unplugged: {evictAfter: 10m}}}'
_TIMES = itertools.count(1)


def uuid(letter):
    return f"GPU-{letter * 8}-0000-4000-8000-{letter * 12}"


def device_name(letter):
    return uuid(letter).lower()


def instance_name(letter, number):
    return f"gpu-{letter * 7}{number}-0000-4000-8000-{letter * 11}{number}"


def information_file(tree, letter):
    return tree.proc / "driver/nvidia/gpus" / ADDRESSES[letter] / "information"


def write_information(tree, letter, minor, *, card_uuid=None):
    fields = {"Model": MODEL, "IRQ": 16, "GPU UUID": card_uuid or uuid(letter)}
    fields |= {"Bus Location": ADDRESSES[letter], "Device Minor": minor}
    file = information_file(tree, letter)
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text("".join(f"{key}: \t {value}\n" for key, value in fields.items()))
    _give_new_time(file)


def load_module(tree, cards):
    """``cards`` has a letter for the GPU that gets each minor number."""
    shutil.rmtree(tree.proc / "driver", ignore_errors=True)
    (tree.proc / "driver/nvidia/gpus").mkdir(parents=True)
    for minor, letter in enumerate(cards):
        write_information(tree, letter, minor)


def device_file(tree, path, major, minor):
    """NVIDIA's device files have no entry in sysfs."""
    file = tree.dev / path.removeprefix("/dev/")
    file.parent.mkdir(exist_ok=True)
    file.write_text(f"char {major} {minor}")


def recording(name):
    return yaml.safe_load((RECORDINGS / f"{name}.yaml").read_text())


def write_spec(folder, spec):
    """``spec`` is the name of a recording, or a document."""
    folder.mkdir(exist_ok=True)
    file = folder / "nvidia.yaml"
    file.write_text(yaml.safe_dump(recording(spec) if isinstance(spec, str) else spec))
    _give_new_time(file)
    return file


def create_device_files(tree, name):
    spec = recording(name)
    for item in (spec, *spec["devices"]):
        for node in item["containerEdits"]["deviceNodes"]:
            device_file(tree, node["path"], node["major"], node.get("minor", 0))


def _give_new_time(file):
    """A test can rewrite a file within one tick of the kernel's clock."""
    seconds = next(_TIMES)
    os.utime(file, (seconds, seconds))
