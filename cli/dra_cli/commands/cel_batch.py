"""``dra cel --batch``: reads one JSON request per line and prints one JSON result per line.

An invalid line does not end the batch: its result contains the error. Each result is flushed before
the next line is read, so that another program can wait for it.
"""

from __future__ import annotations

from typing import Final

from dra_cli.inputs import json_lines
from dra_cli.inputs.devices import from_data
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
    """Answers each request in the file ``name``, and returns the exit status."""
    status = 0
    for number, line in json_lines.read(name, MAX_LINE):
        result = _result(line, environment, timeout)
        if "error" in result:
            if "id" not in result:
                result["line"] = number
            status = 2
        elif "match" not in result and "attribute" not in result:
            status = status or 1
        json_lines.write(result)
    return status


def _result(line: bytes, environment: Environment, timeout: float) -> JSON:
    result: JSON = {}
    try:
        request = json_lines.parse(line, MAX_LINE)
        result["id"] = _id(request)
        kind = _kind(request)
        expression = request.get("expression")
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


def _id(request: JSON) -> str | float | None:
    request_id = request.get("id")
    if request_id is None or isinstance(request_id, str | int | float):
        return request_id
    raise InvalidValue(f"the field id must be a string or a number, not {_brief(request_id)}")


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
