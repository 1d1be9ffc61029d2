"""``dra demo``: shows how devices are allocated, fail, are repaired or drained, and are attached.

Driver and operator are the real programs. What is printed comes from the API server or their logs.
The demo fails at the first step in which a component does not work.
"""

from __future__ import annotations

import shlex
import shutil
import sys
from collections.abc import Collection
from pathlib import Path
from typing import Final

from dra_sandbox import processes, shell_variables
from dra_sandbox.demo import story
from dra_sandbox.demo.cluster import Cluster
from dra_sandbox.demo.in_sandbox import SandboxEnvironment
from dra_sandbox.demo.steps import StepFailed, StepPrinter
from dra_sandbox.sandbox import COMPONENTS as SANDBOX_COMPONENTS
from dra_sandbox.sandbox import Sandbox

__all__ = ["COMPONENTS", "StepFailed", "run"]

#: The components that ``without`` can omit.
COMPONENTS: Final = (*SANDBOX_COMPONENTS, "driver", "operator", "fabric")


def run(
    *,
    keep: bool = False,
    without: Collection[str] = (),
    kubeconfig: Path | None = None,
    kubelet_certificate: Path | None = None,
) -> None:
    """Run the demo in a new sandbox. Raises StepFailed if a step of the demo fails.

    For the arguments, see :meth:`Sandbox.start`.
    """
    output = StepPrinter(total=story.STEPS + 1)
    with output.step(
        "Start a Kubernetes cluster with two simulated nodes",
        "The cluster is a sandbox that needs no root privileges. Its containers are simulated, "
        "but the drivers and the operator are the real programs.",
    ):
        sandbox = Sandbox.start(
            "demo",
            keep=keep,
            feature_gates={story.CPU_GATE: True},
            without=[component for component in SANDBOX_COMPONENTS if component in without],
            kubeconfig=kubeconfig,
            kubelet_certificate=kubelet_certificate,
        )
        output.pids = lambda: processes.running(sandbox.folder).values()
        cluster = Cluster(sandbox.kubeconfig, output)
        output.write(f"Kubernetes {sandbox.version} API server: {sandbox.url}")
    try:
        environment = SandboxEnvironment(sandbox, output, without)
        output.problem = environment.problem
        story.Story(environment, cluster, output).run()
        output.write(f"\nDemo completed in {output.elapsed:.0f} s.")
    finally:
        if keep:
            output.write("\nThe cluster is still running. To use it with kubectl:")
            for name in shell_variables.for_kubeconfig():
                output.write(f"  export {name}={sandbox.kubeconfig}")
            output.write(f"Logs of all programs: {sandbox.folder}/*.log")
            output.write(f"To stop it: {_dra()} sandbox down --name demo")
        else:
            sandbox.stop()
    if keep:
        output.write(f"Next, see which pod uses which device:\n  {_dra()} devices")
    else:
        output.write("To try the first steps yourself, follow docs/start/getting-started.md.")
        if not Path("docs/start/getting-started.md").exists():
            output.write(f"To get that manual: {_dra()} manifests dragoman && cd dragoman")
        output.write(f"To write a driver: {_dra()} new-driver acme")
        output.write(
            f"To run the demo again and explore its cluster afterwards:\n  {_dra()} demo --keep"
        )


def _dra() -> str:
    """How the user calls it: `make demo` does not put it into the PATH."""
    program = Path(sys.executable).with_name("dra")
    if shutil.which("dra") or not program.exists():
        return "dra"
    return shlex.quote(str(program))
