"""Generates ``docs/reference``: ``make reference``."""

from __future__ import annotations

import itertools
import json
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

import click

from dra_docs import ROOT, python_api, surface
from dra_docs.markdown import blocks, code, fence, help_text, plain, table
from dra_service import help_pages

FOLDER: Final = ROOT / "docs" / "reference"
_NOTICE: Final = "<!-- Generated from the code by `make reference`. Do not edit. -->"
#: A help text ends like this if its default is not a value.
_DESCRIBED_DEFAULT: Final = re.compile(r"\s*\[(?:default: ([^]]*)|(required[^]]*))\]$")
_LONG_FLAG: Final = re.compile(r"--[\w-]+")
_LIMITS: Final = {
    "enum": "one of",
    "format": "format",
    "minimum": "at least",
    "maximum": "at most",
    "maxItems": "items: at most",
    "maxLength": "characters: at most",
}
#: The only fields that the page shows of these lists. The others are the operator's own state.
_SHOWN_FIELDS: Final = {
    "status.repairs[].": (
        *("driver", "pool", "device", "node", "devices", "uuid", "holds"),
        *("fault", "phase", "reason", "message", "maintenance"),
    ),
    "status.latched[].": ("name", "driver", "pool", "device", "node", "fault", "needs", "since"),
    "status.conditions[].": (),
}


def pages() -> dict[str, str]:
    """Returns the text of each page, by its file name."""
    found = {
        "commands.md": ("Commands and flags", _commands()),
        "driver-settings.md": ("Settings of the driver", _driver_settings()),
        "operator-settings.md": ("Settings of the operator", _operator_settings()),
        "chart-values.md": ("Helm values", _chart_values()),
        "metrics.md": ("Metrics", _metrics()),
        "events.md": ("Events", _events()),
        "codes.md": ("Codes of lint, explain and doctor", _codes()),
        "custom-resources.md": ("Custom resources", _custom_resources()),
    }
    for module in surface.API_MODULES:
        name = f"{module.removeprefix('dra_').removesuffix('.api').rpartition('.')[2]}-api.md"
        found[name] = f"Python: `{module}`", python_api.page(module)
    return {
        name: blocks(f"# {title}", _NOTICE, text) + "\n" for name, (title, text) in found.items()
    }


def _commands() -> str:
    def rows(context: click.Context) -> list[list[str]]:
        flags = [flag for flag in surface.flags(context) if "--recursive" not in flag.opts]
        return [[_flag(flag, context), *_meaning(flag)] for flag in flags]

    header = ["Flag", "Default", "Meaning"]
    commands = {context: rows(context) for context in surface.commands()}
    connecting = [c for c in commands if any("--context" in f.opts for f in surface.flags(c))]
    shared = [row for row in rows(connecting[0]) if all(row in commands[c] for c in connecting)]
    parts = [
        "`dra` and `kubectl dra` are the same program. Each command has `--help`.",
        "Commands that take `-f DIR` read it recursively, and ignore `-R` and `--recursive`.",
    ]
    first_with: dict[tuple[str, ...], click.Context] = {}
    for context, all_rows in commands.items():
        path = context.command_path.split()
        connects = context in connecting
        own = []
        repeated = defaultdict(list)
        for row in all_rows:
            if connects and row in shared:
                continue
            first = first_with.setdefault(tuple(row), context)
            if first is context:
                own.append(row)
            else:
                repeated[first].append(row)
        parts += [
            f"{'#' * max(2, len(path))} {' '.join(path)}",
            fence(" ".join([*path, *context.command.collect_usage_pieces(context)])),
            _description(context.command),
            table(header, own),
            _other_flags(repeated, connects=connects),
        ]
    intro = (
        "The commands that read a cluster "
        "[connect as kubectl does](command-line.md#connect-to-a-cluster)."
    )
    return blocks(*parts, "## Connection flags", intro, table(header, shared))


def _other_flags(repeated: Mapping[click.Context, list[list[str]]], *, connects: bool) -> str:
    """Returns a sentence with the flags of a command that the page describes elsewhere."""
    places = []
    for context, rows in repeated.items():
        names = ", ".join(f"`{_LONG_FLAG.findall(row[0])[0]}`" for row in rows)
        command = context.command_path
        places.append(f"{names} as in [`{command}`](#{command.replace(' ', '-')})")
    if connects:
        places.append("the [connection flags](#connection-flags)")
    return f"More flags: {'; '.join(places)}." if places else ""


def _description(command: click.Command) -> str:
    if not isinstance(command, help_pages.Command):
        raise TypeError(f"{command.name} has no examples; declare it with cls=help_pages.Command")
    # A block for each example, so that copying one does not also run a drain or a repair.
    examples = [fence(example, "sh") for example in command.examples.split("\n\n")]
    return blocks(help_text(command.help), "Examples:", *examples)


def _flag(flag: click.Option, context: click.Context) -> str:
    *others, name = flag.opts
    if not flag.is_flag and not isinstance(flag.type, click.Choice):
        name += f" {flag.make_metavar(context).removesuffix(' RANGE')}"
    return code(*others, name, *flag.secondary_opts)


def _meaning(flag: click.Option) -> tuple[str, str]:
    """Returns the default of a flag, and its help with the values that it accepts."""
    text, default = flag.help or "", ""
    if described := _DESCRIBED_DEFAULT.search(text):
        text, default = text[: described.start()], plain(described[1] or described[2])
    elif flag.secondary_opts:
        default = "on" if flag.default else "off"
    elif flag.show_default and isinstance(flag.default, str | int | float):
        default = code(_number(flag.default))
    text = plain(text)
    if isinstance(flag.type, click.Choice):
        text += f" Values: {code(*flag.type.choices)}."
    elif isinstance(flag.type, click.IntRange | click.FloatRange):
        low, high = _number(flag.type.min), _number(flag.type.max)
        text += f" At least {low}." if flag.type.max is None else f" From {low} to {high}."
    return default, text


def _number(value: object) -> str:
    return str(value).removesuffix(".0") if isinstance(value, float) else str(value)


def _driver_settings() -> str:
    sources = blocks(
        "A setting is a flag, an environment variable, or a key in the YAML file of `--config`, in "
        "this order of precedence. The key is the name of the flag without `--`. A flag that can "
        "be repeated is a list in the file, and has values separated by spaces in the variable.",
        "A value in the file means what it means in the flag: it arrives as it is written, also "
        "`yes`, `0403`, `0x10de` or `0000:17:00.0`. A repeated key is an error, but a key may "
        "override one that `<<` has merged.",
    )
    return blocks(_settings("dra-driver", sources), _profiles())


def _operator_settings() -> str:
    sources = (
        "A setting is a flag, an environment variable, or a key in the file of `--config`, "
        "[as for the driver](driver-settings.md)."
    )
    return _settings("dra-operator", sources)


def _settings(program: str, sources: str) -> str:
    context = surface.settings(program)
    rows = []
    for flag in surface.flags(context):
        name = _flag(flag, context)
        if flag.envvar or flag.allow_from_autoenv:
            variables = flag.envvar or f"{context.auto_envvar_prefix}_{flag.name}".upper()
            name += f"<br>{code(variables if isinstance(variables, str) else variables[0])}"
        rows.append([name, *_meaning(flag)])
    return blocks(
        fence(f"{program} [OPTIONS]"),
        _description(context.command),
        sources,
        "## Settings",
        table(["Flag and variable", "Default", "Meaning"], rows),
    )


def _profiles() -> str:
    parts = [
        "## Profiles",
        (
            "Set an option with `--option NAME=VALUE`, or in the mapping `options` of the file. "
            "Options from flags, variable and file are merged by name. SIGHUP reads them again."
        ),
    ]
    for name, profile in surface.profiles().items():
        rows = [[code(o.name), code(o.default), plain(o.help)] for o in profile.OPTIONS]
        parts += [
            f"### Profile `{name}`",
            f"Driver {code(profile.DRIVER_NAME)}: {plain(profile.SUMMARY)}.",
            table(["Option", "Default", "Meaning"], rows),
        ]
    return blocks(*parts)


def _metrics() -> str:
    intro = (
        "Driver and operator serve these at `/metrics` of their `--http-address`. "
        "[The manual](../operate/metrics.md) says which ones to watch."
    )
    parts = [intro]
    for program in surface.PROGRAMS:
        metrics = surface.metrics(program)
        rows = [[code(m.name), m.type, code(*m.labels), plain(m.help)] for m in metrics]
        parts += [f"## {program}", table(["Metric", "Type", "Labels", "Meaning"], rows)]
    return blocks(*parts)


def _chart_values() -> str:
    intro = "These are the defaults. You can [change them with Helm](../start/install.md)."
    values = (ROOT / "manifests" / "chart" / "values.yaml").read_text()
    return blocks(intro, fence(values.rstrip(), "yaml"))


def _events() -> str:
    intro = (
        "To list the Events with a reason: `kubectl get events -A --field-selector reason=REASON`. "
        "Events about Nodes and DeviceTaintRules are in the namespace `default`. With `--no-node`, "
        "the Events of the driver are about its pod."
    )
    parts = [intro]
    for program in surface.PROGRAMS:
        rows = [[code(e.reason), e.type, e.object, e.meaning] for e in surface.events(program)]
        parts += [f"## {program}", table(["Reason", "Type", "Object", "Meaning"], rows)]
    return blocks(*parts)


def _codes() -> str:
    intro = (
        "[`dra lint`](../use/lint.md), [`dra explain`](../use/explain.md) and "
        "[`dra doctor`](../operate/doctor.md) "
        "give each finding a code. Codes [do not change](compatibility.md); texts may."
    )
    parts = [intro]
    for command, codes in surface.codes().items():
        parts.append(f"## {command}")
        for group, members in itertools.groupby(codes, lambda c: c.group):
            rows = [
                [code(c.code), c.severity, c.meaning, plain(c.fix.removesuffix("."))]
                for c in members
            ]
            parts += [f"### {group}", table(["Code", "Severity", "Meaning", "What to do"], rows)]
    return blocks(*parts)


def _custom_resources() -> str:
    intro = (
        "The manifests of the [operator](../operate/operator.md) install these definitions. "
        "Conditions have Kubernetes' usual fields. `kubectl explain` also describes those, and "
        "the operator's own state in a policy's `status.repairs` and `status.latched`."
    )
    parts = [intro]
    for definition in surface.custom_resources():
        spec = definition["spec"]
        for version in spec["versions"]:
            schema = version["schema"]["openAPIV3Schema"]
            parts += [
                f"## {spec['names']['kind']} {version['name']}",
                f"`apiVersion: {spec['group']}/{version['name']}`, scope: {spec['scope']}.",
                schema["description"],
                table(["Field", "Type", "Rules", "Meaning"], _fields(schema, "")),
            ]
    return blocks(*parts)


def _fields(schema: Mapping[str, Any], prefix: str) -> Iterator[list[str]]:
    for name, field in schema.get("properties", {}).items():
        if not prefix and name in ("apiVersion", "kind"):
            continue
        if prefix in _SHOWN_FIELDS and name not in _SHOWN_FIELDS[prefix]:
            continue
        if not prefix and name == "metadata":  # Kubernetes allows no descriptions there
            limit = f"{_LIMITS['maxLength']} {field['properties']['name']['maxLength']}"
            yield [code("metadata.name"), "string", limit, "Unique in the cluster."]
            continue
        rules = ["required"] if name in schema.get("required", ()) else []
        rules += [f"default {code(json.dumps(field['default']))}"] if "default" in field else []
        shown = field | ({"enum": ", ".join(field["enum"])} if "enum" in field else {})
        rules += [f"{text} {shown[key]}" for key, text in _LIMITS.items() if key in shown]
        item = field.get("items", field)
        kind = item.get("type", "any") + ("" if item is field else " list")
        yield [code(prefix + name), kind, "; ".join(rules), plain(field.get("description", ""))]
        yield from _fields(item, f"{prefix}{name}{'' if item is field else '[]'}.")


def written_pages() -> list[Path]:
    """Returns those that were generated; the folder has others, too."""
    return [page for page in FOLDER.glob("*.md") if _NOTICE in page.read_text()]


def main() -> None:
    generated = pages()
    for path in written_pages():
        path.unlink()
    for name, text in generated.items():
        (FOLDER / name).write_text(text)


if __name__ == "__main__":
    main()
