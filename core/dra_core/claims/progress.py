"""The old name of :mod:`dra_core.pending.progress`."""

from dra_core.deprecated import moved

moved(__name__, "dra_core.pending.progress", "dra_core.pending.progress")
