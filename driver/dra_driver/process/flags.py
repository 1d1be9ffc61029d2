"""The flags of ``dra-driver``; :mod:`dra_driver.process.config` validates them."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Final

import click

from dra_service.process import settings

_FOLDER: Final = click.Path(path_type=Path)

ReadFile = Callable[[click.Context, click.Parameter, Path | None], Path | None]


def parameters(profile: str | None, read_file: ReadFile) -> list[click.Parameter]:
    return [
        click.Option(
            ["--config"],
            type=_FOLDER,
            is_eager=True,
            callback=read_file,
            help="YAML file with settings.",
        ),
        click.Option(
            ["--profile"], default=profile, show_default=True, help="Driver to run, see below."
        ),
        click.Option(["--driver-name"], help="Name of the driver.  [default: that of the profile]"),
        settings.kubeconfig(),
        *_on_node(),
        *_without_node(),
        *_publishing(),
        *_monitoring(),
    ]


def _on_node() -> list[click.Parameter]:
    return [
        click.Option(["--node-name"], help="Name of this node's Node object.  [required]"),
        click.Option(
            ["--kubelet-root"],
            type=_FOLDER,
            default="/var/lib/kubelet",
            show_default=True,
            help="The kubelet's --root-dir, which contains the sockets.",
        ),
        click.Option(
            ["--cdi-dir"],
            type=_FOLDER,
            default="/var/run/cdi",
            show_default=True,
            help="CDI folder of the container runtime.",
        ),
        click.Option(
            ["--claim-timeout"],
            type=settings.Number(min=0.1, max=44.0),
            default=40.0,
            show_default=True,
            metavar="SECONDS",
            help="If the driver needs longer to prepare or unprepare a claim, the kubelet gets an "
            "error and calls again; the driver continues. The kubelet waits 45 seconds.",
        ),
        click.Option(
            ["--on-orphan"],
            type=click.Choice(["report", "unprepare"]),
            default="report",
            show_default=True,
            help="What to do with a claim that is still prepared after it was deleted. unprepare "
            "releases its devices, even if a container still uses them.",
        ),
        click.Option(
            ["--orphan-interval"],
            type=settings.Number(min=0.1, max=86400.0),
            default=600.0,
            show_default=True,
            metavar="SECONDS",
            help="Interval between checks for such claims. Two checks in a row must find one.",
        ),
        click.Option(
            ["--pod-uid"],
            help="UID of this pod. Sockets get unique names, so that two instances can run at the "
            "same time during a rolling update (kubelet 1.33 or newer). With --no-node: Events are "
            "about this pod.",
        ),
    ]


def _without_node() -> list[click.Parameter]:
    return [
        click.Option(
            ["--no-node"],
            is_flag=True,
            help="Only publish devices that belong to no node, once for the whole cluster. Not "
            "with --node-name, --kubelet-root, --cdi-dir, and the flags about claims.",
        ),
        click.Option(
            ["--leader-election/--no-leader-election"],
            default=True,
            show_default=True,
            help="With --no-node: only the instance that holds the Lease publishes.",
        ),
        click.Option(
            ["--lease-namespace"],
            help="Namespace of the Lease and of the pod.  [required with --no-node]",
        ),
        click.Option(
            ["--lease-name"], help="Name of the Lease.  [default: driver name and '-publisher']"
        ),
        click.Option(
            ["--identity"],
            help="Name of this instance in the Lease, usually the pod name.  [default: host name "
            "and a random suffix]",
        ),
    ]


def _publishing() -> list[click.Parameter]:
    return [
        click.Option(
            ["--option"],
            multiple=True,
            metavar="NAME=VALUE",
            help="Option of the profile, see below. Can be repeated.",
        ),
        click.Option(
            ["--rescan-interval"],
            type=settings.Number(min=0.1, max=86400.0),
            default=60.0,
            show_default=True,
            metavar="SECONDS",
            help="Interval between discoveries of the devices.",
        ),
        click.Option(
            ["--generations"],
            type=click.Choice(["as-needed", "strict"]),
            default="as-needed",
            show_default=True,
            help="strict: every change of a pool rewrites all its slices with a new generation. "
            "as-needed: a change within one slice writes only that slice.",
        ),
        click.Option(
            ["--on-stop"],
            type=click.Choice(["keep", "withdraw"]),
            default="keep",
            show_default=True,
            help="What SIGTERM does with the ResourceSlices. withdraw: delete them, to uninstall "
            "the driver. keep: leave them, for restarts and updates.",
        ),
    ]


def _monitoring() -> list[click.Parameter]:
    return [
        click.Option(
            ["--http-address"],
            metavar="HOST:PORT",
            callback=settings.address,
            help="Serve /healthz, /readyz and /metrics, e.g. at :8080.  [default: off]",
        ),
        click.Option(
            ["--log-level"],
            type=click.Choice(["debug", "info", "warning", "error"]),
            default="info",
            show_default=True,
            help="Lowest level of messages to log.",
        ),
        click.Option(
            ["--log-format"],
            type=click.Choice(["auto", "json", "text"]),
            default="auto",
            show_default=True,
            help="auto: text on a terminal, otherwise JSON.",
        ),
    ]
