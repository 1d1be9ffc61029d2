"""The simulated faults of profile ``gpu``.

A GPU fails when a file with its name is put into the folder ``gpu-faults`` of the driver, and
recovers when the file is removed. The text of the file is the message of the fault. The GPUs in the
option ``failed`` never recover.
"""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import Final

from dra_driver import api
from dra_driver.profiles.gpu.settings import FAULTS_DIR, GpuSettings

_FAILED: Final = api.DeviceTaint("gpu.example.com/failed", "NoExecute")


def taints(index: int, settings: GpuSettings) -> tuple[api.DeviceTaint, ...]:
    """Returns a GPU's permanent taints. The framework adds others according to :func:`health`."""
    return (_FAILED,) if index in settings.failed else ()


def health(plugin_dir: Path, settings: GpuSettings) -> dict[str, api.Health]:
    """Returns the state of each whole GPU, by its name."""
    healthy = api.Health("Healthy")
    states = {f"gpu-{index}": healthy for index in range(settings.count)}
    for index in settings.failed:
        states[f"gpu-{index}"] = api.Health(
            "Unhealthy", "named in the option 'failed'", effect=None
        )
    for path in (plugin_dir / FAULTS_DIR).glob("gpu-*"):
        with contextlib.suppress(FileNotFoundError):  # the GPU has just recovered
            text = path.read_text(errors="replace").strip() if path.is_file() else ""
            message = text or "simulated fault"
            states[path.name] = api.Health("Unhealthy", message, settings.fault_effect, "simulated")
    return states
