"""The flags of ``dra-driver``; :mod:`dra_driver.process.config` validates them."""

from __future__ import annotations

import click

from dra_driver.linux.files import BOOT_ID
from dra_service.process.settings import PATH, choice, flag, number


def parameters(profile: str | None) -> list[click.Parameter]:
    return [
        flag("--profile", profile, "Driver to run: one of the profiles below, or MODULE:CLASS."),
        click.Option(["--driver-name"], help="Name of the driver.  [default: set by the profile]"),
        click.Option(
            ["--admission-policy"],
            is_flag=True,
            is_eager=True,  # like --help, it is no key of the settings file
            allow_from_autoenv=False,
            help="Print a ValidatingAdmissionPolicy that refuses wrong parameters for this driver, "
            "and exit.",
        ),
        *_on_node(),
        *_without_node(),
        *_publishing(),
    ]


def _on_node() -> list[click.Parameter]:
    return [
        click.Option(["--node-name"], help="Name of this node's Node object.  [required]"),
        flag(
            "--kubelet-root",
            "/var/lib/kubelet",
            "The kubelet's --root-dir, which contains the sockets.",
            type=PATH,
        ),
        flag("--cdi-dir", "/var/run/cdi", "CDI folder of the container runtime.", type=PATH),
        number(
            "--registration-timeout",
            0.0,
            (0.0, 86400.0),
            "Publish no new pool until a kubelet has registered the driver, and after this long "
            "withdraw the unused devices of an earlier instance. 0: publish without a kubelet.",
        ),
        number(
            "--claim-timeout",
            40.0,
            (0.1, 44.0),
            "Time to prepare or unprepare a claim before the kubelet gets an error and retries. "
            "The operation keeps running. Must be below the kubelet's own timeout of 45 seconds.",
        ),
        choice(
            "--on-orphan",
            ["report", "unprepare"],
            "What to do with a claim that is still prepared after it was deleted. unprepare "
            "releases its devices, even if a container still uses them.",
        ),
        number(
            "--orphan-interval",
            600.0,
            (0.1, 86400.0),
            "Interval between checks for orphaned claims. --on-orphan applies when two "
            "consecutive checks find the same claim.",
        ),
        number(
            "--health-interval",
            10.0,
            (0.1, 3600.0),
            "Interval between health checks, if the profile has them.",
        ),
        number(
            "--health-recovery",
            60.0,
            (0.0, 86400.0),
            "How long a device must be healthy before its taint is lifted. The time doubles with "
            "each fault that follows within an hour of a recovery.",
        ),
        flag(
            "--boot-id-file",
            str(BOOT_ID),
            "File whose content changes with each boot. The sandbox sets it to simulate reboots.",
            type=PATH,
        ),
        click.Option(
            ["--repeat-calls"],
            is_flag=True,
            help="Pass each call of the kubelet to the profile, also for a claim that is already "
            "prepared or unprepared. The conformance checks set it.",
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
            "with --node-name, --kubelet-root, --cdi-dir, and the flags about claims and health.",
        ),
        flag(
            "--leader-election/--no-leader-election",
            True,
            "With --no-node: only the instance that holds the Lease publishes.",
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
        number(
            "--rescan-interval",
            60.0,
            (0.1, 86400.0),
            "Interval between scans for devices.",
        ),
        choice(
            "--generations",
            ["as-needed", "strict"],
            "strict: every change of a pool rewrites all its slices with a new generation. "
            "as-needed: a change within one of several slices writes only that slice.",
        ),
        choice(
            "--on-stop",
            ["keep", "withdraw"],
            "What SIGTERM does with the ResourceSlices. withdraw: delete them, to uninstall "
            "the driver. keep: leave them, for restarts and updates.",
        ),
    ]
