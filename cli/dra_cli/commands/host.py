"""``dra host``: previews the devices of the driver's ``host`` profile, and helps to set it up."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO, Any, Final

import click
import yaml

from dra_cli import terminal
from dra_cli.inputs import device_plugins, options
from dra_core.errors import InvalidValue
from dra_core.names import check_dns_subdomain
from dra_driver.profiles.host import (
    HostProfile,
    containers,
    devices,
    history,
    offers,
    sets,
    yaml_text,
)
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
@click.option(
    "--plugin-dir",
    type=click.Path(path_type=Path),
    default=f"/var/lib/kubelet/plugins/{HostProfile.DRIVER_NAME}",
    show_default=True,
    help="The driver's folder. If it can be read, devices have the names that they have there.",
)
@options.no_headers
def list_devices(
    *,
    file: Path | None,
    dev: Path,
    sysfs: Path,
    folders: Sequence[Path],
    plugin_dir: Path,
    no_headers: bool,
) -> int:
    """List the devices of this machine that the driver would publish.

    Exit status: 1 if part of the configuration or a CDI spec has an error. The devices that the
    error does not affect are still listed. A set that finds nothing is named, but is no error.
    """
    found, specs = sets.read(file), CdiSpecs(folders)
    rows = [("DEVICE", "SHARES", "NODES", "MODEL")]
    machine = Machine(dev, sysfs)
    known = history.History(plugin_dir / history.FILE, machine, specs).known()
    present = devices.find(machine, found.sets, specs, known)
    offer = offers.offer(present)
    for device in offer.devices:
        paths = containers.paths(device, found.sets)
        shares = device.origin.shares
        model = device.hardware.model or device.hardware.driver
        rows.append((device.name, str(shares or "unlimited"), device.cdi or " ".join(paths), model))
    terminal.lines(terminal.table(rows[no_headers:]))
    for name, text in offers.without_devices(machine, found.sets, present).items():
        terminal.line(f"{name}: {text}", err=True)
    _print_problems(found.notes)
    _print_problems(offer.notes | containers.shared_paths(offer.devices, found.sets))
    problems = {**offer.problems, **found.problems}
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
    extended resource DOMAIN/SET, or the set's resourceName, in the limits of a container
    (Kubernetes 1.36 and newer).
    """
    found = sets.read(file)
    names = {item.name: item.resource_name for item in found.sets if item.resource_name}
    wanted = dict.fromkeys([sets.DOMAIN, found.domain, *domains])
    printed = [
        _device_class(name, check_dns_subdomain("domain", domain), names.get(name, ""))
        for domain in wanted
        for name in dict.fromkeys(item.name for item in found.sets)
        if domain == sets.DOMAIN or name not in names
    ]
    terminal.text(yaml.safe_dump_all(printed, sort_keys=False, width=1000))
    _print_problems(found.notes)
    return _print_problems(found.problems)


@host.command("convert")
@click.argument("file", type=click.File("rb"))
@click.option(
    "--dev",
    type=_FOLDER,
    help="Device folder of a node, in which to look up the patterns of smarter-device-manager. "
    "Default: assume the numbers 0 to 3.",
)
def convert_file(*, file: IO[bytes], dev: Path | None) -> int:
    """Print device sets for the configuration of a device plugin.

    FILE, or - for standard input, configures generic-device-plugin, smarter-device-manager, akri
    (udev rules) or KubeVirt (permitted host devices). It can be the tool's own file, Helm values,
    or manifests such as a DaemonSet and its ConfigMap. The output serves as values of the chart
    and as sets.yaml. Pods keep their resource names.

    Comments in the output, repeated on standard error, say what differs or was left out.

    Exit status: 1 if something was left out, 2 if the file has no such configuration.
    """
    try:
        text = yaml_text.read_stream(file)
    except InvalidValue as error:
        raise InvalidValue(f"cannot read {file.name}: {error}") from error
    result = device_plugins.convert(text, dev)
    terminal.text(result.text())
    for line in result.remarks():
        terminal.notice(line)
    return 1 if result.left_out else 0


def _device_class(name: str, domain: str, resource: str) -> dict[str, Any]:
    class_name = f"host-{name}" if domain == sets.DOMAIN else f"host-{name}.{domain}"
    driver = HostProfile.DRIVER_NAME
    selector = f"device.driver == '{driver}' && device.attributes['{driver}'].set == '{name}'"
    return {
        "apiVersion": "resource.k8s.io/v1",
        "kind": "DeviceClass",
        "metadata": {"name": class_name},
        "spec": {
            "extendedResourceName": resource or f"{domain}/{name}",
            "selectors": [{"cel": {"expression": selector}}],
        },
    }


def _print_problems(problems: Mapping[str, str]) -> int:
    for subject, text in problems.items():
        terminal.notice(f"{subject}: {text}")
    return 1 if problems else 0
