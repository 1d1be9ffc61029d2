"""The commands of the page on NVIDIA's GPUs are safe on an existing installation."""

import re

import yaml

from testcluster.repository import REPOSITORY


def test_the_upgrade_of_dragoman_leaves_an_installed_driver_alone():
    page = (REPOSITORY / "docs/operate/repair-nvidia.md").read_text()
    (command,) = re.findall(r"helm upgrade dragoman [^`]+", page)
    files = re.findall(r"-f (\S+)", command)
    keys = {key for file in files for key in yaml.safe_load((REPOSITORY / file).read_text())}
    assert keys == {"operator"}
    assert "driver.enabled" not in command
