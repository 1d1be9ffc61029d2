"""A driver for Dynamic Resource Allocation in Kubernetes."""

from dra_driver import api

from .driver import ScratchDriver

__all__ = ["ScratchDriver", "main"]
__version__ = "0.1.0"


def main() -> int:
    return api.main(profiles={"scratch": ScratchDriver}, name="scratch-driver", version=__version__)
