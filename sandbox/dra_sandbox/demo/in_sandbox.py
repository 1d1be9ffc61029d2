"""Runs the programs of the demo as processes beside a sandbox."""

from __future__ import annotations

import json
import re
import shlex
import signal
import subprocess
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Final

import yaml

from dra_sandbox import processes
from dra_sandbox.demo.steps import StepPrinter
from dra_sandbox.demo.story import CPU_OPTIONS, FABRIC, GPU
from dra_sandbox.sandbox import Sandbox

_QUICK_HEALTH: Final = {"health-interval": 0.5, "health-recovery": 1}
#: The demo shows a line of the driver's log, whatever level the user's shell sets.
_LOG_LEVEL: Final = {"DRA_DRIVER_LOG_LEVEL": "info"}


class SandboxEnvironment:
    gpu_driver = GPU
    repair_namespace = "default"

    def __init__(self, sandbox: Sandbox, output: StepPrinter, without: Collection[str]) -> None:
        self._sandbox = sandbox
        self._output = output
        self._without = without
        self._gpu_config = sandbox.folder / "gpu-driver.yaml"
        self._fault: Path | None = None
        self._programs: dict[str, subprocess.Popen[bytes]] = {}

    def problem(self) -> str:
        """Describes a program that has ended. The demo needs each until its end."""
        for name, process in self._programs.items():
            if process.poll() is not None:
                output = processes.last_lines(self._sandbox.folder, name)
                return f"{name} has exited with status {process.returncode}:\n{output}"
        return ""

    def _run(self, name: str, module: str, *arguments: str) -> None:
        self._programs[name] = self._sandbox.run(name, module, *arguments)

    def _run_driver(
        self,
        node: str,
        profile: str,
        options: Mapping[str, str] | None = None,
        config: Path | None = None,
    ) -> None:
        process = self._sandbox.run_driver(node, profile, options, config, environment=_LOG_LEVEL)
        self._programs[f"{profile}-driver-{node}"] = process

    def start_programs(self) -> set[str]:
        flags = ["--mode=evict", "--repair-namespace=default", "--no-leader-election"]
        if "fabric" not in self._without:
            url = self._start_fabric()
            flags += [f"--attacher={FABRIC}=fabric", f"--attacher-option={FABRIC}:url={url}"]
        if "driver" not in self._without:
            self._write_gpu_config(count=2)
            command = f"dra-driver --profile gpu --config {self._gpu_config}"
            self._output.write(
                f"$ {command}   # started on each node, as are the cpu and fabric drivers"
            )
            for node in self._sandbox.nodes:
                self._run_driver(node, "gpu", config=self._gpu_config)
                self._run_driver(node, "cpu", CPU_OPTIONS)
        if "operator" not in self._without:
            self._output.write(f"$ dra-operator {flags[0]} …")
            self._run("operator", "dra_operator", *flags)
        return set(self._sandbox.nodes)

    def _start_fabric(self) -> str:
        self._run("fabric", "dra_sandbox.fabric", "--listen=127.0.0.1:0", "--latency=1")
        listening = self._output.wait(
            "the fabric manager",
            lambda: re.search(r"listening on (\S+)", self._sandbox.log("fabric")),
        )
        url = f"http://{listening[1]}"
        for node in self._sandbox.nodes:
            self._run_driver(node, "fabric", {"url": url})
        publisher = [
            "--profile=fabric",
            "--no-node",
            "--no-leader-election",
            "--lease-namespace=default",
            f"--option=url={url}",
        ]
        self._run("fabric-publisher", "dra_driver", *publisher)
        return url

    def apply(self, manifest: str) -> str:
        lines = []
        for document in yaml.safe_load_all(manifest):
            self._sandbox.apply(document)
            group = document["apiVersion"].rpartition("/")[0]
            resource = f"{document['kind'].lower()}.{group}".rstrip(".")
            lines.append(f"{resource}/{document['metadata']['name']} serverside-applied")
        return "\n".join(lines)

    def driver_log(self, node: str) -> str:
        return self._sandbox.log(f"gpu-driver-{node}")

    def set_gpu_count(self, count: int) -> None:
        self._write_gpu_config(count)
        self._output.write(
            f"Setting count: {count} in {self._gpu_config.name}, and reloading the drivers with "
            "SIGHUP"
        )
        for node in self._sandbox.nodes:
            self._sandbox.signal_program(f"gpu-driver-{node}", signal.SIGHUP)

    def _write_gpu_config(self, count: int) -> None:
        self._gpu_config.write_text(json.dumps({"options": {"count": str(count)}, **_QUICK_HEALTH}))

    def break_gpu(self, node: str, name: str, message: str) -> None:
        self._fault = self._sandbox.node(node).plugins / GPU / "gpu-faults" / name
        self._fault.parent.mkdir()
        self._output.write(f"$ echo {shlex.quote(message)} >{self._fault}")
        self._fault.write_text(message)

    def mend_gpu(self) -> None:
        if self._fault:
            self._fault.unlink()
