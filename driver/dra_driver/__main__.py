"""Entry point of ``dra-driver`` and ``python -m dra_driver``."""

from __future__ import annotations

import sys


def main() -> int:
    try:
        from dra_driver.app import main as run  # noqa: PLC0415 - its imports may fail
    except ModuleNotFoundError as error:
        sys.stderr.write(
            f"dra-driver: the package {error.name!r} is missing; "
            "in dragoman's source directory, run: pip install .\n"
        )
        return 2
    return run()


if __name__ == "__main__":
    sys.exit(main())
