"""``docs/supported-fields.md``, generated from the tables of the wire format and feature gates."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from dra_core.validation import api_fields
from dra_core.validation.servers import GATES
from dra_core.wire import tables, versions

PAGE: Final = Path(__file__).resolve().parents[3] / "docs" / "supported-fields.md"
INTRO: Final = """\
# Supported fields

The fields of resource.k8s.io that dragoman reads, validates and writes, and what the API servers of
Kubernetes 1.36 and 1.37 do with them:

* **yes**: the field is stored.
* **on**, **off**: it is stored if the feature gate is enabled; this is the default of the gate.
* **no**: this version does not have the field.

The fields of a type that is used in several places, such as tolerations, are listed at the first.
`make fields` generates this page.
"""


def _fields(shape: Any) -> dict[str, Any]:
    """The fields of an object, also of one in a list or map."""
    for inner in ("shape", "item"):
        if hasattr(shape, inner):
            return _fields(getattr(shape, inner))
    return dict(getattr(shape, "fields", {}))


def _support(shape: Any, gates: str, minor: int) -> str:
    if shape is None:
        return "no"
    defaults = [GATES[minor][gate] for gate in gates.split(" + ") if gate in GATES[minor]]
    return ("on" if all(defaults) else "off") if defaults else "yes"


def _rows(
    codec: Any, place: str, shapes: dict[int, Any], gates: str, seen: list[Any]
) -> Iterator[tuple[str, ...]]:
    """Place, field, gates and support by version of all fields from a place on.

    ``shapes`` are those of the place by minor version, None where a version does not have it.
    """
    while hasattr(codec, "item"):
        codec, place = codec.item, f"{place}[]"
    if codec in seen:
        return
    seen += [codec] if codec else []
    known = {minor: _fields(shape) for minor, shape in shapes.items()}
    codecs = {f.json_name: f.codec for f in getattr(codec, "fields", ())}
    below = []
    for name in codecs or known[max(known)]:
        inner = {minor: fields.get(name) for minor, fields in known.items()}
        inner = {m: s if s and s.exists_in(m) else None for m, s in inner.items()}
        if any(inner.values()):
            at = f"{place}.{name}"
            own = next((s.gate for s in inner.values() if s and s.gate), gates)
            yield place, name, own, *(_support(shape, own, m) for m, shape in inner.items())
            below.append((codecs.get(name), at, inner, own))
    for each in below:
        yield from _rows(*each, seen)


def page() -> str:
    """The text of the page."""
    lines, seen = [INTRO], [tables.METADATA]
    for kind in sorted(tables.OBJECTS, key=lambda kind: (kind != "ResourceSlice", kind[0] != "R")):
        lines += [f"## {kind}", "", f"API versions: {', '.join(versions.VERSIONS[kind])}.", ""]
        lines += [f"| Place | Fields | Feature gate | {' | '.join(f'1.{m}' for m in GATES)} |"]
        lines += ["|---" * (3 + len(GATES)) + "|"]
        gate = "DRADeviceTaintRules" if kind == "DeviceTaintRule" else ""
        grouped: dict[tuple[str, ...], list[str]] = {}
        for part in tables.OBJECTS[kind].fields:
            shapes = dict.fromkeys(GATES, api_fields.KINDS[kind].fields.get(part.json_name))
            for place, name, *support in _rows(part.codec, part.json_name, shapes, gate, seen):
                grouped.setdefault((place, *support), []).append(f"`{name}`")
        for (place, *support), names in grouped.items():
            lines.append(f"| `{place}` | {', '.join(names)} | {' | '.join(support)} |")
        lines.append("")
    return "\n".join(lines)


if __name__ == "__main__":
    PAGE.write_text(page(), encoding="utf-8")
