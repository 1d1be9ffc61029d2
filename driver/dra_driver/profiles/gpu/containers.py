"""The environment variables and the mounted file that profile ``gpu`` gives a container."""

from __future__ import annotations

import json
import uuid
from collections.abc import Sequence
from pathlib import Path

from dra_driver import api
from dra_driver.profiles import simulation
from dra_driver.profiles.gpu.config import GpuConfig, Sharing
from dra_driver.profiles.gpu.devices import Gpu
from dra_driver.profiles.gpu.settings import GpuSettings


def variables(
    context: api.Context,
    settings: GpuSettings,
    claim: api.Claim,
    result: api.AllocationResult,
    results: Sequence[api.AllocationResult],
) -> dict[str, str]:
    """Returns the environment variables for one allocated device.

    A container gets the variables of all its devices, so their names include the device.
    """
    suffix = result.device.removeprefix("gpu-").upper().replace("-", "_")
    name = f"GPU_DEVICE_{suffix}"

    def describe(share: api.AllocationResult) -> dict[str, str]:
        # The parameters of the DeviceClass and of the claim that apply to this request.
        sharing = api.configuration(claim, share, GpuConfig).sharing
        if sharing is None and settings.variables == "example-driver":
            sharing = Sharing("TimeSlicing")
        values = sharing.variables() if sharing else {}
        for capacity in ("memory", "compute"):
            amount = simulation.consumed(share, capacity)
            if amount is not None:
                values[capacity.upper()] = str(amount)
        return {f"{name}_{key}": value for key, value in values.items()}

    return {
        name: result.device,
        **simulation.share_variables(result, results, settings.variables, describe),
        **simulation.claim_variables("GPU", context, claim, result, settings.variables),
    }


def write_description(plugin_dir: Path, gpu: Gpu) -> Path:
    """Write the JSON file that describes the GPU to its containers, and return its path.

    The runtime can mount it, because ``plugin_dir`` has the same path on the node.
    """
    path = plugin_dir / "gpu-runtime" / f"gpu-{gpu.index}.json"
    text = json.dumps({"index": gpu.index, "uuid": gpu.uuid}) + "\n"
    try:
        # Claims that share the GPU are prepared at the same time, and must see a whole file.
        if not path.exists() or path.read_bytes() != text.encode():
            path.parent.mkdir(mode=0o755, exist_ok=True)
            temporary = path.with_suffix(f".{uuid.uuid4().hex}.tmp")
            temporary.write_text(text)
            temporary.replace(path)
    except OSError as error:
        raise api.PreparationFailed(f"cannot write {path}: {error.strerror}") from error
    api.label_for_pods(path)  # otherwise, SELinux denies pods the files in plugin_dir
    return path
