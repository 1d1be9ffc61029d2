"""``dra cel --batch``: reads one JSON request per line and prints one JSON result per line.

An invalid line does not end the batch: its result contains the error. Each result is flushed before
the next line is read, so that another program can wait for it.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from typing import BinaryIO, Final

from dra_cli.inputs.devices import from_data
from dra_cli.inputs.documents import standard_input
from dra_cli.inputs.yaml_values import reject_constant, replace_surrogates
from dra_cli.outputs.cel_results import (
    JSON,
    compile_error,
    compile_expression,
    evaluate,
    expression_info,
)
from dra_core.cel import CompileError, Environment, ExpressionKind
from dra_core.errors import DraError, InvalidValue

#: Maximum bytes of a line. An expression has up to 10 KiB, a device about 100 KiB.
MAX_LINE: Final = 4 * 2**20
_KINDS: Final = {kind.value: kind for kind in ExpressionKind}


def run(name: str, environment: Environment, timeout: float) -> int:
    if name == "-":
        return _process(standard_input(), environment, timeout)
    try:
        with open(name, "rb") as file:  # noqa: PTH123 - also for names such as /dev/fd/3
            return _process(file, environment, timeout)
    except BrokenPipeError:
        raise
    except OSError as error:
        raise InvalidValue(f"{name}: {error.strerror}") from error


def _process(file: BinaryIO, environment: Environment, timeout: float) -> int:
    status = 0
    out = sys.stdout.buffer
    for number, line in _lines(file):
        result = _result(line, environment, timeout)
        if "error" in result:
            result |= {} if "id" in result else {"line": number}
            status = 2
        elif "match" not in result and "attribute" not in result:
            status = status or 1
        # ASCII, since some programs treat characters such as U+2028 as the end of a line.
        out.write(json.dumps(result).encode() + b"\n")
        out.flush()
    return status


def _lines(file: BinaryIO) -> Iterator[tuple[int, bytes]]:
    number = 0
    while line := file.readline(MAX_LINE + 1):
        number += 1
        rest = line
        while len(rest) > MAX_LINE and not rest.endswith(b"\n"):
            rest = file.readline(MAX_LINE + 1)
        if line.strip():
            yield number, line


def _result(line: bytes, environment: Environment, timeout: float) -> JSON:
    result: JSON = {}
    try:
        request = _parse(line)
        result["id"] = _id(request)
        kind, expression = _kind(request), request.get("expression")
        if not isinstance(expression, str):
            raise InvalidValue("the field 'expression' is missing or not a string")
        data = request.get("device")
        device = from_data({} if data is None else data)
        program = compile_expression(kind, expression, environment)
        return result | evaluate(program, device, timeout) | expression_info(program)
    except CompileError as error:
        return result | compile_error(error)
    except RecursionError:
        return result | {"error": "the expression or the device is too deeply nested"}
    except DraError as error:
        return result | {"error": " ".join(str(error).split())}


def _parse(line: bytes) -> JSON:
    if len(line) > MAX_LINE:
        raise InvalidValue(f"the line is longer than {MAX_LINE // 2**20} MiB")
    try:
        text = line.decode()
    except UnicodeDecodeError as error:
        raise InvalidValue(f"the line is not valid UTF-8 (byte {error.start})") from error
    try:
        request = json.loads(text, parse_constant=reject_constant)
    except RecursionError as error:
        raise InvalidValue("the line is too deeply nested") from error
    except ValueError as error:
        raise InvalidValue(f"the line is not valid JSON: {error}") from error
    if not isinstance(request, dict):
        raise InvalidValue("the line is not a JSON object")
    found: JSON = replace_surrogates(request) if "\\u" in text else request
    return found


def _id(request: JSON) -> str | float | None:
    found = request.get("id")
    if found is None or isinstance(found, str | int | float):
        return found
    raise InvalidValue(f"the field id must be a string or a number, not {_brief(found)}")


def _kind(request: JSON) -> ExpressionKind:
    kind = request.get("kind")
    if kind is None:
        return ExpressionKind.SELECTOR
    if not isinstance(kind, str) or kind not in _KINDS:
        raise InvalidValue(f"the field kind must be {' or '.join(_KINDS)}, not {_brief(kind)}")
    return _KINDS[kind]


def _brief(value: object) -> str:
    if isinstance(value, str | int | float):
        return repr(value)[:60]
    return "a list" if isinstance(value, list) else "an object"
