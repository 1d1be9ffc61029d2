"""The command line: ``PYTHONPATH=tools python -m dra_image``."""

from __future__ import annotations

import argparse
import signal
import sys
from pathlib import Path

from dra_image import archive, wheels
from dra_image.steps import ROOT, BuildFailed, Unavailable, architecture, say


def main() -> int:
    """Exit status: 1 if a build fails, 3 if this machine cannot make it."""
    parser = argparse.ArgumentParser(prog="dra_image")
    commands = parser.add_subparsers(required=True, metavar="COMMAND")
    one = commands.add_parser("build", help="build the image; print its OCI archive")
    one.set_defaults(run=lambda _: archive.ensure_image())
    one = commands.add_parser("wheels", help="collect wheels for a build without a network")
    one.add_argument("--python", default=wheels.default_python(), metavar="X.Y")
    one.add_argument("--arch", default=architecture(), choices=["x86_64", "aarch64"])
    one.set_defaults(run=_wheels)
    one = commands.add_parser("debian", help="pack a minimal Debian; print its tar archive")
    one.add_argument("folder", type=Path)
    one.add_argument("packages", nargs="+")
    one.add_argument("--suite", default=archive.SUITE)
    one.set_defaults(run=_debian)
    given = parser.parse_args()
    # An exception, so that the builder is stopped and its folder removed.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    try:
        sys.stdout.write(f"{given.run(given)}\n")
    except BuildFailed as error:
        say(f"error: {error}")
        return 3 if isinstance(error, Unavailable) else 1
    return 0


def _debian(given: argparse.Namespace) -> Path:
    return archive.pack_debian(given.packages, given.folder, given.suite)


def _wheels(given: argparse.Namespace) -> str:
    folder = ROOT / "requirements" / "wheels"
    wheels.collect_wheels(folder, given.python, given.arch)
    return f"{folder}: {len(list(folder.glob('*.whl')))} wheels"


if __name__ == "__main__":
    sys.exit(main())
