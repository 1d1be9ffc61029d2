"""Profile ``host``: device nodes of the host, such as /dev/fuse, render nodes and USB sticks."""

from dra_driver.profiles.host.driver import HostProfile

__all__ = ["HostProfile"]
