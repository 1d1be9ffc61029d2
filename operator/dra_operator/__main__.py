"""Entry point of ``dra-operator`` and ``python -m dra_operator``."""

from __future__ import annotations

import sys


def main() -> int:
    try:
        from dra_operator.app import main as run  # noqa: PLC0415 - its imports can fail
    except ModuleNotFoundError as error:
        sys.stderr.write(
            f"dra-operator: the package {error.name!r} is missing; "
            "in dragoman's source directory, run: pip install .\n"
        )
        return 2
    return run()


if __name__ == "__main__":
    sys.exit(main())
