"""``dra conformance`` checks a driver in any language."""

from __future__ import annotations

import contextlib
import dataclasses
import shlex
import subprocess
import sys
import uuid
import warnings
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any, Final

import click

from dra_cli import terminal
from dra_cli.inputs import options
from dra_cli.inputs.servers import sandbox_options, target_server
from dra_core import times
from dra_core.errors import InvalidValue
from dra_service import help_pages
from dra_service.manifests import yaml_values

if TYPE_CHECKING:
    from dra_sandbox.checks.outcomes import Result
    from dra_sandbox.checks.trial import Trial

_COLORS: Final = {"passed": "green", "failed": "red", "skipped": "yellow", "waived": "yellow"}
_REPORT: Final = click.Path(dir_okay=False, readable=False, allow_dash=True)


def _parse_object(
    _: click.Context, __: click.Parameter, text: str | None
) -> Mapping[str, Any] | None:
    if text is None:
        return None
    documents = [value.data for value in yaml_values.values(text)]
    if len(documents) == 1 and isinstance(documents[0], dict):
        return documents[0]
    raise click.BadParameter(f"{text!r} is not an object in YAML or JSON, such as '{{key: value}}'")


def _parse_timeout(_: click.Context, __: click.Parameter, text: str) -> float:
    with contextlib.suppress(ValueError):
        seconds = times.duration(text)
        if 2 <= seconds <= 3600:
            return seconds
    raise click.BadParameter(f"{text!r} is not a duration from 2s to 1h")


def _parse_command(_: click.Context, __: click.Parameter, text: str | None) -> Sequence[str]:
    try:
        return shlex.split(text or "")
    except ValueError as error:
        raise click.BadParameter(f"{text!r}: {error}") from error


@click.command(context_settings={"allow_interspersed_args": False}, cls=help_pages.Command)
@click.argument("command", nargs=-1, required=True, metavar="-- COMMAND...")
@click.option(
    "--only",
    multiple=True,
    metavar="CHECK",
    callback=options.with_commas,
    help="Run only this check. Repeat the flag or use commas to give several checks.",
)
@click.option(
    "--waive",
    multiple=True,
    metavar="CHECK=REASON",
    help="Skip a check that does not apply to this driver, and report the reason. The flag can be "
    "repeated.",
)
@click.option(
    "--parameters",
    metavar="YAML",
    callback=_parse_object,
    help="Add these opaque parameters to each claim.",
)
@click.option(
    "--request",
    metavar="YAML",
    callback=_parse_object,
    help="Add these fields, such as selectors or capacity, to each request.",
)
@click.option(
    "--hardware",
    metavar="SHELL",
    help="Inspect the hardware with this shell command. It must print one line for each thing "
    "that is set up there.",
)
@click.option(
    "--reset-hardware",
    metavar="SHELL",
    help="Run this shell command to reset the hardware as a reboot would.",
)
@click.option(
    "--controller",
    metavar="COMMAND",
    callback=_parse_command,
    help="Run this program alongside the driver, for example to publish or attach its devices. "
    "With this flag, the checks never set binding conditions themselves.",
)
@sandbox_options
@click.option(
    "--timeout",
    default="60s",
    show_default=True,
    metavar="DURATION",
    callback=_parse_timeout,
    help="Wait this long for the driver to start, for each call, and for --controller to set a "
    "claim's binding conditions.",
)
@click.option(
    "--log",
    type=_REPORT,
    metavar="FILE",
    help="Write the output of the driver to this file.",
)
@click.option(
    "--junit",
    "junit_file",
    type=_REPORT,
    metavar="FILE",
    help="Also write the results to this file, as JUnit XML.",
)
@click.option("--durations", is_flag=True, help="Print how long each check took.")
@click.option(
    "--mount-namespace/--no-mount-namespace",
    default=True,
    show_default=True,
    help="Give the driver its own /var/lib/kubelet, CDI directories and boot ID.",
)
@options.output()
def conformance(
    *,
    command: Sequence[str],
    only: Sequence[str],
    waive: Sequence[str],
    hardware: str | None,
    reset_hardware: str | None,
    kubernetes_version: str,
    feature_gates: str,
    log: str | None,
    junit_file: str | None,
    durations: bool,
    output: str,
    **more: Any,
) -> int:
    """Check that a DRA driver, written in any language, handles the kubelet's calls correctly.

    COMMAND starts the driver. It runs on a node of a new sandbox, with its own /var/lib/kubelet,
    /var/run/cdi and boot ID. It receives the environment variables KUBECONFIG, NODE_NAME, CDI_ROOT,
    KUBELET_PLUGINS_DIRECTORY_PATH and KUBELET_REGISTRAR_DIRECTORY_PATH. Its arguments can contain
    the placeholders {kubeconfig}, {node}, {kubelet_root}, {plugins_dir}, {registry_dir}, {cdi_dir}
    and {boot_id_file}.

    Exit status: 1 if a check fails, or if none passes.

    Examples:
      # Check the built-in driver for simulated GPUs
      dra conformance -- dra-driver --profile gpu

      # Check a driver that takes its settings as flags
      dra conformance -- ./my-driver --node-name={node} --kubeconfig={kubeconfig}

      # Run one check, and save the driver's output
      dra conformance --only restart --log driver.log -- ./my-driver
    """
    from dra_sandbox.checks import junit, suite  # noqa: PLC0415 - its imports are slow
    from dra_sandbox.checks.outcomes import Result  # noqa: PLC0415
    from dra_sandbox.checks.trial import Settings, Trial  # noqa: PLC0415
    from dra_sandbox.sandbox import Sandbox  # noqa: PLC0415

    waived = {name: reason for name, _, reason in (text.partition("=") for text in waive)}
    suite.check_names(only)
    suite.check_waivers(waived)
    gates = target_server(kubernetes_version, feature_gates).gates
    # ``more`` has the remaining flags, each of which is a field of Settings.
    more["request"] = more["request"] or {}
    results: list[Result] = []
    with (
        _warnings_as_notices(),
        contextlib.ExitStack() as open_files,
        Sandbox.start(
            f"c{uuid.uuid4().hex[:6]}",
            version=kubernetes_version,
            feature_gates=gates,
            **suite.SANDBOX,
        ) as sandbox,
    ):
        trial = Trial(sandbox, Settings(list(command), feature_gates=gates, **more))
        trial.settings = dataclasses.replace(
            trial.settings,
            hardware=_shell_hook(trial, "--hardware", hardware),
            reset_hardware=_shell_hook(trial, "--reset-hardware", reset_hardware),
        )
        trial.check_command()
        # Only now: a user who takes one of these flags for a switch has named the driver there.
        reports = _open_reports(open_files, {"--log": log, "--junit": junit_file})
        try:
            for name in suite.CHECKS:
                if only and name not in only:
                    continue
                with terminal.progress(f"checking {name}"):
                    if name in waived:
                        result = Result(name, "waived", waived[name])
                    else:
                        result = suite.run(trial, name, results)
                results.append(result)
                if output == "text":
                    _print(result, durations=durations)
        finally:
            trial.close()
            if trial.namespace.obstacle and not trial.plugin.name and results:
                terminal.notice(f"the driver had no mount namespace: {trial.namespace.obstacle}")
            if trial.is_detached:
                terminal.notice("the driver has outlived its command and still runs; stop it")
            if "--log" in reports:
                reports["--log"].write(trial.output().encode())
            if "--junit" in reports:
                error = sys.exception()
                reason = f"{type(error).__name__}: {error}" if error else ""
                reports["--junit"].write(junit.report(trial.plugin.name, results, reason))
    return _print_summary(trial.plugin.name, results, output)


def _open_reports(
    stack: contextlib.ExitStack, paths: Mapping[str, str | None]
) -> dict[str, IO[bytes]]:
    """Returns the file of each flag that has one. None is emptied unless all can be opened."""
    files = {}
    for flag, path in paths.items():
        if path is None:
            continue
        try:
            files[flag] = stack.enter_context(click.open_file(path, "ab"))
        except OSError as error:
            raise InvalidValue(f"cannot write {flag} {path!r}: {error.strerror}") from error
        stack.callback(files[flag].flush)  # standard output is not closed
    for flag, file in files.items():
        if paths[flag] != "-":
            with contextlib.suppress(OSError):  # a pipe or a device has no length
                file.truncate(0)
    return files


def _print(result: Result, *, durations: bool) -> None:
    cells = [terminal.Colored(result.outcome, _COLORS[result.outcome]), result.check]
    # The widths are fixed, because each result is printed before the next check runs.
    widths = [7, 17]
    if durations:
        cells.append(f"{result.seconds:5.1f}s")
        widths.append(6)
    terminal.line(terminal.aligned([*cells, result.message], [*widths, 0]))


def _print_summary(driver: str, results: Sequence[Result], output: str) -> int:
    """Prints the totals, or all results as JSON or YAML. Returns the exit status."""
    counts = Counter(result.outcome for result in results)
    if output == "text":
        totals = ", ".join(f"{counts[key]} {key}" for key in _COLORS if key in counts)  # type: ignore[index]
        terminal.line(f"{driver}: {totals}" if driver else totals)
    else:
        keys = ("check", "outcome", "message", "seconds")
        checks = [{key: getattr(result, key) for key in keys} for result in results]
        terminal.data({"driver": driver, "checks": checks}, output)
    return 1 if counts["failed"] or not counts["passed"] else 0


@contextlib.contextmanager
def _warnings_as_notices() -> Iterator[None]:
    """Prints warnings as notices, such as the sandbox's about mounts that a driver has left."""
    with warnings.catch_warnings(record=True, action="always", category=RuntimeWarning) as caught:
        yield
    for warning in caught:
        terminal.notice(str(warning.message))


def _shell_hook(trial: Trial, flag: str, script: str | None) -> Callable[[Path], str] | None:
    """Returns a function that runs a flag's script in the driver's mount namespace.

    The function returns the script's output, and raises InvalidValue if the script fails. It
    ignores its argument, the driver's plugin directory.
    """
    from dra_sandbox import driver_commands, shell_variables  # noqa: PLC0415

    if script is None:
        return None
    places = trial.places()
    command = ["sh", "-c", driver_commands.expand(script, places, shlex.quote)]
    variables = driver_commands.variables(places)

    def run(_: Path) -> str:
        try:
            process = subprocess.run(
                [*trial.namespace.wrapper, *command],
                env=shell_variables.of_program(trial.sandbox.kubeconfig, command, variables),
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=trial.settings.timeout,
                check=False,
            )
        except subprocess.TimeoutExpired as error:
            raise InvalidValue(f"{flag} {script!r} takes longer than --timeout") from error
        if process.returncode:
            stderr = process.stderr.decode(errors="replace").strip() or "no output"
            raise InvalidValue(
                f"{flag} {script!r} has exited with status {process.returncode}: {stderr}"
            )
        return process.stdout.decode(errors="replace")

    return run
