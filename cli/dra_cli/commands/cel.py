"""``dra cel``: evaluates CEL expressions for devices, without a cluster."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

import click

from dra_cli import terminal
from dra_cli.commands import cel_batch
from dra_cli.inputs import options
from dra_cli.inputs.devices import InputDevice, from_file, from_slices
from dra_cli.inputs.servers import server_options, target_server
from dra_cli.outputs.cel_results import (
    JSON,
    compile_error,
    compile_expression,
    evaluate,
    expression_info,
)
from dra_core.cel import MAX_COST, SHOWN_ERRORS, CompileError, Environment, ExpressionKind, excerpt
from dra_core.errors import InvalidValue, counted
from dra_service import help_pages

_COST_WIDTH: Final = len(str(MAX_COST))


@click.command(cls=help_pages.Command)
@click.argument("expression", required=False)
@click.option(
    "--derived",
    is_flag=True,
    help="Evaluate the expression as a derived attribute instead of a selector.",
)
@click.option(
    "--device",
    "device_file",
    metavar="FILE|-",
    help="Evaluate the expression for the device in this YAML or JSON file, which has the keys "
    "driver, attributes, capacity and allowMultipleAllocations.",
)
@options.files(
    "Evaluate the expression for every device of the ResourceSlices in this file or directory."
)
@click.option(
    "--batch", metavar="FILE|-", help="Evaluate the JSON request on each line of this file."
)
@click.option(
    "--new",
    is_flag=True,
    help="Allow only the CEL functions that the API server accepts in new objects.",
)
@server_options
@click.option(
    "--timeout",
    default=10.0,
    show_default=True,
    metavar="SECONDS",
    help="Stop an evaluation after this much CPU time.",
)
@options.output()
def cel(
    *,
    expression: str | None,
    derived: bool,
    device_file: str | None,
    files: Sequence[str],
    batch: str | None,
    new: bool,
    kubernetes_version: str,
    feature_gates: str,
    timeout: float,
    output: str,
) -> int:
    """Evaluate a CEL expression as the scheduler does.

    The command prints the value and the cost of EXPRESSION for each device. Without devices, it
    prints the expression's type and maximum cost. Watch for errors: if an expression fails for even
    one device, the scheduler allocates no devices for the claim.

    With --batch, each input line is a JSON object: {id, kind: selector|derived, expression, device:
    {driver, attributes, capacity, allowMultipleAllocations}}. Each output line is {id, match}, {id,
    attribute}, {id, compileError} or {id, evalError}, with cost, outputType and maxCost. An invalid
    line produces {error}.

    Exit status: 0 if all evaluations succeed, 1 after a compile or evaluation error, 2 if an option
    or input is invalid. Invalid files and slices are skipped.

    Examples:
      # Check that a selector compiles
      dra cel 'device.driver == "gpu.example.com"'

      # Show which of the cluster's devices a selector matches
      kubectl get resourceslices -o yaml > slices.yaml
      dra cel -f slices.yaml 'device.attributes["gpu.example.com"].index < 2'

      # Compute a derived attribute for each device
      dra cel --derived -f slices.yaml 'device.driver.split(".")[0]'
    """
    if not timeout > 0:
        raise click.UsageError("--timeout must be a positive number of seconds")
    environment = _environment(kubernetes_version, feature_gates, new=new)
    if batch is not None:
        if expression is not None or device_file or files or derived:
            raise click.UsageError(
                "--batch cannot be combined with an expression, --derived, --device or --filename"
            )
        return cel_batch.run(batch, environment, timeout)
    if expression is None:
        raise click.UsageError("specify an expression or --batch")
    if device_file and files:
        raise click.UsageError("specify --device or --filename, not both")
    _check_encoding(expression)
    kind = ExpressionKind.DERIVED if derived else ExpressionKind.SELECTOR
    errors: list[InvalidValue] = []
    devices = [from_file(device_file)] if device_file else _read_devices(files, errors)
    report, results = _report(kind, expression, environment, devices, timeout)
    if output != "text":
        status = _print_data(report, results, output)
    else:
        status = _print_text(report, results, kind, devices)
    return 2 if errors else status


def _read_devices(files: Sequence[str], errors: list[InvalidValue]) -> list[InputDevice]:
    """Returns the devices of the slices in the files, and adds invalid input to ``errors``."""
    devices = list(from_slices(files, errors.append))
    if files and not devices:
        where = ", ".join("standard input" if name == "-" else name for name in files)
        missing = InvalidValue(f"{where}: no ResourceSlice with devices found")
        raise next(iter(errors), missing)
    for error in errors:
        terminal.notice(str(error))
    return devices


def _environment(version: str, gates: str, *, new: bool) -> Environment:
    server = target_server(version, gates)
    return Environment(
        (1, server.minor),
        stored=not new,
        consumable_capacity=server.has("DRAConsumableCapacity"),
        list_attributes=server.has("DRAListTypeAttributes"),
    )


def _check_encoding(expression: str) -> None:
    try:
        expression.encode()
    except UnicodeEncodeError as error:
        detail = f"the expression is not valid UTF-8 (character {error.start})"
        raise InvalidValue(detail) from error


def _report(
    kind: ExpressionKind,
    expression: str,
    environment: Environment,
    devices: Sequence[InputDevice],
    timeout: float,
) -> tuple[JSON, Iterable[JSON]]:
    """Compiles the expression, and returns facts about it and a lazy result for each device."""
    report: JSON = {"kind": kind.value, "expression": expression}
    try:
        program = compile_expression(kind, expression, environment)
    except CompileError as error:
        return report | compile_error(error), ()
    results = (_identity(device) | evaluate(program, device, timeout) for device in devices)
    return report | expression_info(program), results


def _identity(device: InputDevice) -> JSON:
    names = {"driver": device.driver, "pool": device.pool, "device": device.device.name}
    return {key: value for key, value in names.items() if value}


def _print_data(report: JSON, results: Iterable[JSON], output: str) -> int:
    """Prints the results as JSON or YAML, and returns the exit status."""
    evaluations = list(results)
    errors = sum("evalError" in result for result in evaluations)
    if evaluations:
        report |= {"devices": evaluations, "errors": errors}
    terminal.data(report, output)
    return 1 if errors or "compileError" in report else 0


def _print_text(
    report: JSON, results: Iterable[JSON], kind: ExpressionKind, devices: Sequence[InputDevice]
) -> int:
    """Prints the results as a table, and returns the exit status."""
    if "compileError" in report:
        terminal.text(f"does not compile\n{report['compileError']}")
        return 1
    terminal.line(f"type {report['outputType']}, costs at most {report['maxCost']} units")
    if report["aboveLimit"]:
        terminal.line(f"API servers reject the expression: the limit is {MAX_COST} units")
    if not devices:
        return 0
    width = max(len(_name(_identity(device))) for device in devices)
    terminal.line(f"{'DEVICE':{width}}  {'COST':>{_COST_WIDTH}}  VALUE")
    matching = 0
    # The names of devices, by the text and the offset of their error.
    failed: dict[tuple[str, int | None], list[str]] = {}
    for result in results:
        terminal.line(f"{_name(result):{width}}  {result['cost']:>{_COST_WIDTH}}  {_value(result)}")
        matching += bool(result.get("match"))
        if "evalError" in result:
            error = result["evalError"], result.get("offset")
            failed.setdefault(error, []).append(_name(result))
    terminal.lines(_error_lines(report["expression"], failed))
    if len(devices) > 1 and kind is ExpressionKind.SELECTOR:
        errors = sum(map(len, failed.values()))
        verb = "matches" if len(devices) == 1 else "match"
        total = counted(len(devices), "device")
        terminal.line(f"{matching} of {total} {verb}, {counted(errors, 'error')}")
    return 1 if failed else 0


def _name(result: Mapping[str, Any]) -> str:
    return "/".join(result[key] for key in ("driver", "pool", "device") if key in result)


def _value(result: Mapping[str, Any]) -> str:
    if "evalError" in result:
        return "error"
    if "match" in result:
        return "match" if result["match"] else "no match"
    return json.dumps(result["attribute"], ensure_ascii=False)


def _error_lines(
    expression: str, failed: Mapping[tuple[str, int | None], Sequence[str]]
) -> Iterator[str]:
    """Yields each distinct evaluation error, and marks its position in the expression."""
    for (text, offset), names in list(failed.items())[:SHOWN_ERRORS]:
        more = f" and {len(names) - 1} more" if len(names) > 1 else ""
        yield f"{names[0]}{more}: {text}"
        if offset is not None:
            before, after = excerpt(expression, offset)
            yield f" | {before}{after}"
            yield f" | {'.' * len(terminal.plain(before))}^"
    if len(failed) > SHOWN_ERRORS:
        yield f"and {len(failed) - SHOWN_ERRORS} more"
