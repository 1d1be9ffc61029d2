"""A driver for Dynamic Resource Allocation in Kubernetes."""

from dra_driver import api

from .driver import CpusDriver

__all__ = ["CpusDriver", "main"]
__version__ = "0.1.0"


def main() -> int:
    return api.main(profiles={"cpus": CpusDriver}, name="cpus-driver", version=__version__)
