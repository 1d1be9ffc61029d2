"""Profile ``gpu``, the example driver. Start reading at ``driver.py``."""

from dra_driver.profiles.gpu.driver import GpuProfile

__all__ = ["GpuProfile"]
