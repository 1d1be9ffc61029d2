"""The old name of :mod:`dra_core.cluster.snapshot`."""

from dra_core.deprecated import moved

moved(__name__, "dra_core.cluster.snapshot", "dra_core.cluster.snapshot")
