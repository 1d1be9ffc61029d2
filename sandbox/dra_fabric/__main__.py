"""Deprecated: use ``python -m dra_sandbox.fabric``."""

import sys

from dra_sandbox.fabric.__main__ import main

if __name__ == "__main__":
    sys.stderr.write("python -m dra_fabric is deprecated; use python -m dra_sandbox.fabric\n")
    sys.exit(main())
