"""The program ``dra``. kubectl finds it as ``kubectl-dra`` and runs it as ``kubectl dra``."""

from __future__ import annotations

import gc
import sys


def main() -> int:
    # In a large cluster, garbage collection takes a third of the time and frees nothing.
    command = sys.argv[1:2]
    may_watch = any(word.startswith("-") and "w" in word for word in sys.argv)
    if command in (["doctor"], ["explain"]) or (command == ["devices"] and not may_watch):
        gc.disable()
    elif command not in (["sandbox"], ["demo"]):
        gc.set_threshold(1_000_000)  # the command may run for long, so collect rarely
    try:
        from dra_cli.app import main as run  # noqa: PLC0415 - its imports may fail

        return run()
    except ModuleNotFoundError as error:
        sys.stderr.write(
            f"dra: the package {error.name!r} is missing; "
            "in dragoman's source directory, run: pip install .\n"
        )
        return 2
    finally:
        gc.freeze()  # spares the garbage collector a scan of a large cluster's objects at exit


if __name__ == "__main__":
    sys.exit(main())
