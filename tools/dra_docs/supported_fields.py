"""``docs/reference/supported-fields.md``, generated from the schema."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from dra_core.schema import types
from dra_core.schema.servers import GATES, Server
from dra_core.schema.shapes import Field, ListOf, MapOf, Struct
from dra_core.validation import version_134
from dra_core.wire import versions
from dra_docs import ROOT

PAGE: Final = ROOT / "docs/reference/supported-fields.md"
_KEPT_BY_134: Final = {*version_134.NEVER_DROPPED}
INTRO: Final = """\
# Supported fields

The fields of resource.k8s.io that dragoman reads, validates and writes, and what the API servers of
each Kubernetes version do with them:

* **yes**: the field is stored.
* **on**, **off**: it is stored if the feature gate is enabled; this is the default of the gate.
* **no**: this version does not have the field.

The fields of a type that is used in several places, such as tolerations, are listed at the first.
`make schema` generates this page.
"""


def _rows(
    parent: Field, place: str, minors: list[int], gate: str, seen: set[Struct]
) -> Iterator[tuple[str, ...]]:
    """Place, name, gate and support by version of the fields below ``parent``."""
    shape = parent.shape
    while isinstance(shape, ListOf | MapOf):
        shape, place = shape.item, f"{place}[]"
    if not isinstance(shape, Struct) or shape in seen:
        return
    seen.add(shape)
    minors = [minor for minor in minors if parent.exists_in(minor)]
    for name, field in shape.fields.items():
        own = field.gate or gate
        states = {m: "on" if Server(m).has(own) else "off" for m in minors if field.exists_in(m)}
        if 34 in states and {name, *place.replace("[]", "").split(".")} & _KEPT_BY_134:
            states[34] = "yes"
        yield (
            place,
            name,
            own,
            *(states.get(m, "no") if own or m not in states else "yes" for m in GATES),
        )
    for name, field in shape.fields.items():
        yield from _rows(field, f"{place}.{name}", minors, field.gate or gate, seen)


def page() -> str:
    """The text of the page."""
    lines, seen = [INTRO], {types.TEMPLATE_META}
    for kind, struct in types.KINDS.items():
        lines += [f"## {kind}", "", f"API versions: {', '.join(versions.VERSIONS[kind])}.", ""]
        lines += [f"| Place | Fields | Feature gate | {' | '.join(f'1.{m}' for m in GATES)} |"]
        lines += ["|---" * (3 + len(GATES)) + "|"]
        gate = "DRADeviceTaintRules" if kind == "DeviceTaintRule" else ""
        grouped: dict[tuple[str, ...], list[str]] = {}
        for part, field in struct.fields.items():
            for place, name, *support in _rows(field, part, list(GATES), gate, seen):
                grouped.setdefault((place, *support), []).append(f"`{name}`")
        for (place, *support), names in grouped.items():
            lines.append(f"| `{place}` | {', '.join(names)} | {' | '.join(support)} |")
        lines.append("")
    return "\n".join(lines)


if __name__ == "__main__":
    PAGE.write_text(page(), encoding="utf-8")
