"""``dra host``: previews the devices that the driver's ``host`` profile would publish."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import click
import yaml

from dra_core.names import check_dns_subdomain
from dra_driver.profiles.host import HostProfile, devices, sets
from dra_driver.profiles.host.cdi_specs import CdiSpecs
from dra_driver.profiles.host.machine import Machine

_FOLDER: Final = click.Path(exists=True, file_okay=False, path_type=Path)
_file = click.option(
    "-f",
    "--filename",
    "file",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="File with device sets or a generic-device-plugin configuration. Default: built-in sets.",
)


@click.group()
def host() -> None:
    """Offer host devices to pods: /dev/fuse, render nodes, USB sticks."""


@host.command("list")
@_file
@click.option("--dev", type=_FOLDER, default="/dev", show_default=True, help="Device folder.")
@click.option("--sysfs", type=_FOLDER, default="/sys", show_default=True, help="sysfs mount.")
@click.option(
    "--cdi",
    "folders",
    type=click.Path(path_type=Path),
    multiple=True,
    default=("/etc/cdi", "/var/run/cdi"),
    show_default=True,
    help="Folder with CDI specs to read. Can be repeated.",
)
def list_devices(*, file: Path | None, dev: Path, sysfs: Path, folders: Sequence[Path]) -> int:
    """List the devices of this machine that the driver would publish.

    Exit status: 1 if part of the configuration or a CDI spec has an error. The devices that the
    error does not affect are still listed.
    """
    found, specs = sets.read(file), CdiSpecs(folders)
    rows = [("DEVICE", "SHARES", "NODES", "MODEL")]
    offered = devices.offered(devices.find(Machine(dev, sysfs), found.sets, specs))
    for device in offered:
        paths = dict.fromkeys([*(node.path for node in device.nodes), *device.names])
        shares = device.origin.shares
        model = device.hardware.model or device.hardware.driver
        rows.append((device.name, str(shares or "unlimited"), device.cdi or " ".join(paths), model))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        line = "  ".join(text.ljust(width) for text, width in zip(row, widths, strict=True))
        click.echo(line.rstrip())
    problems = {**devices.overlaps(offered), **found.problems}
    return _print_problems({**problems, **(specs.problems() if found.use_cdi else {})})


@host.command()
@_file
@click.option(
    "--domain",
    "domains",
    multiple=True,
    help=f"Domain of extended resources besides {sets.DOMAIN} and 'domain' in the file, e.g. "
    "squat.ai for pods that used generic-device-plugin before 0.2.0. Can be repeated.",
)
def classes(*, file: Path | None, domains: Sequence[str]) -> int:
    """Print a DeviceClass for each configured set of host devices.

    Pipe the output to kubectl apply -f -. A pod can use a class in a ResourceClaim, or request the
    extended resource DOMAIN/SET in the limits of a container (Kubernetes 1.36 and newer).
    """
    found = sets.read(file)
    names = dict.fromkeys(item.name for item in found.sets)
    wanted = dict.fromkeys([sets.DOMAIN, found.domain, *domains])
    printed = [_device_class(n, check_dns_subdomain("domain", d)) for d in wanted for n in names]
    click.echo(yaml.safe_dump_all(printed, sort_keys=False, width=1000), nl=False)
    return _print_problems(found.problems)


def _device_class(name: str, domain: str) -> dict[str, Any]:
    class_name = f"host-{name}" if domain == sets.DOMAIN else f"host-{name}.{domain}"
    driver = HostProfile.DRIVER_NAME
    selector = f"device.driver == '{driver}' && device.attributes['{driver}'].set == '{name}'"
    return {
        "apiVersion": "resource.k8s.io/v1",
        "kind": "DeviceClass",
        "metadata": {"name": class_name},
        "spec": {
            "extendedResourceName": f"{domain}/{name}",
            "selectors": [{"cel": {"expression": selector}}],
        },
    }


def _print_problems(problems: Mapping[str, str]) -> int:
    for subject, text in problems.items():
        click.echo(f"dra: {subject}: {text}", err=True)
    return 1 if problems else 0
