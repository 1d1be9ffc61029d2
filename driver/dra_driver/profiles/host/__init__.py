"""Profile ``host``: device nodes of the host, such as /dev/fuse, render nodes and USB sticks.

In this package, a "node" is a device node in /dev, and the Kubernetes object is the "Node". A "set"
is an entry of the configuration that selects devices. A "group" is a set in the format of
generic-device-plugin, whose devices consist of one match for each of several paths.

Start with ``driver``. It reads the configuration (``sets``), finds the matching hardware
(``devices``), names it (``names``, ``history``), and decides what to publish (``offers``).
``containers`` builds the container edits for a claim, and ``old_histories`` converts the names of
older formats.
"""

from dra_driver.profiles.host.driver import HostProfile

__all__ = ["HostProfile"]
