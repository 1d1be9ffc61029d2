"""A driver for Dynamic Resource Allocation in Kubernetes."""

from dra_driver import api

from .driver import NetworkDriver

__all__ = ["NetworkDriver", "main"]
__version__ = "0.1.0"


def main() -> int:
    return api.main(profiles={"network": NetworkDriver}, name="network-driver", version=__version__)
