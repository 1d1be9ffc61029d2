"""Deprecated: use ``dra_driver.api.Sysfs``."""

from dra_core.deprecated import moved

moved(__name__, "dra_driver.linux.sysfs", "dra_driver.api.Sysfs")
