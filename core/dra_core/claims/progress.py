"""The old name of :mod:`dra_core.cluster.progress`."""

from dra_core.deprecated import moved

moved(__name__, "dra_core.cluster.progress", "dra_core.cluster.progress")
