"""Records the types of the Kubernetes API: ``python sandbox/record.py``. Needs Go.

Writes two files for each Kubernetes version into ``dra_sandbox/apiserver/data``:

* ``openapi-MINOR.tar.xz``: the OpenAPI v3 documents of the API server;
* ``types-MINOR.json.xz``: a table of all types, which ``schema.py`` describes. It combines these
  documents (structure, merge keys, defaults) with the tags of the Go types (pointers,
  ``omitempty``, protobuf numbers).

Writes the part about resource.k8s.io, also of older versions, into ``core/recorded``.
"""

from __future__ import annotations

import io
import json
import lzma
import os
import re
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

from dra_core.schema.servers import SANDBOX_VERSIONS

VERSIONS = {38: "38.0", 37: "37.2", 36: "36.3", 35: "35.12", 34: "34.4"}
#: Go does not download a module that needs a newer Go.
TOOLCHAIN = {"GOTOOLCHAIN": "go1.27.3+auto"}
RECORDED = Path(__file__).parents[1] / "core/recorded"
KINDS = (
    "ResourceSlice", "ResourceClaim", "ResourceClaimTemplate", "DeviceClass", "DeviceTaintRule"
)  # fmt: skip
DATA = Path(__file__).parent / "dra_sandbox/apiserver/data"
#: Documents at the start of the archive, since nearly every kubectl command requests them.
FIRST = ("api/v1", "apis/resource.k8s.io/v1", "apis/apps/v1")
#: Folders of Go packages with API types, by module, and the OpenAPI name of the module.
PACKAGES = {
    "api": ("*/*", "io.k8s.api"),
    "apimachinery": ("pkg/apis/meta/v1", "io.k8s.apimachinery"),
    "apiextensions-apiserver": ("pkg/apis/apiextensions/v1", "io.k8s.apiextensions-apiserver"),
    "kube-aggregator": ("pkg/apis/apiregistration/v1", "io.k8s.kube-aggregator"),
}
#: Modules whose types have moved to another module, and the minor version in which they did.
MOVED = {"apiextensions-apiserver": ("apiextensions-api", 38)}
#: The answer of /version. It is no object, so it needs no tags.
VERSION_INFO = "io.k8s.apimachinery.pkg.version.Info"
#: Types with their own encoding in JSON and protobuf.
SCALARS = {
    "io.k8s.apimachinery.pkg.api.resource.Quantity": "quantity",
    "io.k8s.apimachinery.pkg.apis.meta.v1.FieldsV1": "any",
    "io.k8s.apimachinery.pkg.apis.meta.v1.MicroTime": "microtime",
    "io.k8s.apimachinery.pkg.apis.meta.v1.Time": "time",
    "io.k8s.apimachinery.pkg.runtime.RawExtension": "any",
    "io.k8s.apimachinery.pkg.util.intstr.IntOrString": "int-or-string",
}

_STRUCT = re.compile(r"^type (\w+) struct \{\n(.*?)^\}", re.MULTILINE | re.DOTALL)
_ALIAS = re.compile(r"^type (\w+) (?:= )?v1\.(\w+)$", re.MULTILINE)
_FIELD = re.compile(r"^\t(?:(\w+)[ \t]+)?(\*?[\w.\[\]*]+)[ \t]+`(.*)`", re.MULTILINE)
_TAG = re.compile(r'(\w+):"([^"]*)"')
_GATED = re.compile(r'((?:^\t//.*\n)+)\t\w.*json:"(\w+)', re.MULTILINE)

Table = dict[str, Any]
#: The fields of Go structs: name, type, tags.
Structs = dict[str, list[tuple[str, str, dict[str, str]]]]


def module(name: str, version: str) -> Path:
    with tempfile.TemporaryDirectory() as folder:
        output = subprocess.run(
            ["go", "mod", "download", "-json", f"k8s.io/{name}@v{version}"],
            cwd=folder, check=True, stdout=subprocess.PIPE, env=os.environ | TOOLCHAIN,
        ).stdout  # fmt: skip
    return Path(json.loads(output)["Dir"])


def documents(kubernetes: Path) -> dict[str, bytes]:
    found = {
        file.name.removesuffix("_openapi.json").replace("__", "/"): json.dumps(
            json.loads(file.read_bytes()), separators=(",", ":"), ensure_ascii=False
        ).encode()
        for file in sorted((kubernetes / "api/openapi-spec/v3").glob("*.json"))
    }
    return {path: found[path] for path in (*FIRST, *(p for p in found if p not in FIRST))}


def archive(found: dict[str, bytes]) -> bytes:
    """Returns a tar.xz archive. The same documents always result in the same bytes."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        for path, content in found.items():
            entry = tarfile.TarInfo(path)
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))
    return _compressed(packed.getvalue())


def module_of_types(name: str, version: str) -> str:
    if name not in MOVED:
        return name
    new_name, since = MOVED[name]
    minor = int(version.partition(".")[0])
    return new_name if minor >= since else name


def go_structs(version: str) -> Structs:
    structs: Structs = {}
    aliases = {}
    for name, (folders, prefix) in PACKAGES.items():
        root = module(module_of_types(name, version), f"0.{version}")
        for file in root.glob(f"{folders}/*.go"):
            package = ".".join([prefix, *file.parent.relative_to(root).parts])
            for struct, body in _STRUCT.findall(file.read_text()):
                fields = [(field, kind, dict(_TAG.findall(tag)))
                          for field, kind, tag in _FIELD.findall(body)]  # fmt: skip
                structs[f"{package}.{struct}"] = fields
            for alias, struct in _ALIAS.findall(file.read_text()):
                aliases[f"{package}.{alias}"] = f"{package.rpartition('.')[0]}.v1.{struct}"
    return structs | {alias: structs[name] for alias, name in aliases.items() if name in structs}


def go_fields(structs: Structs, name: str) -> Iterator[tuple[str, Table]]:
    for field, kind, tags in structs.get(name, ()):
        key, *options = tags.get("json", "").split(",")
        number = int(tags["protobuf"].split(",")[1]) if "protobuf" in tags else 0
        if key == "-":
            continue
        if not key and not field:  # an embedded struct: only protobuf nests it
            if kind == "metav1.TypeMeta":
                yield from {"apiVersion": {"omit": "empty"}, "kind": {"omit": "empty"}}.items()
                continue
            for inner, known in go_fields(structs, f"{name.rpartition('.')[0]}.{kind}"):
                yield inner, known | {"proto": [number, *known["proto"]]}
            continue
        facts: Table = {"proto": [number]}
        facts |= {"pointer": True} if kind.startswith("*") else {}
        facts |= {"omit": "zero" if "omitzero" in options else "empty"} if options else {}
        yield key, facts


def value(schema: Table, schemas: Table) -> Table:
    reference = schema.get("$ref") or schema.get("allOf", [{}])[0].get("$ref")
    target = schemas[reference.rpartition("/")[2]] if reference else {}
    if reference:
        name = reference.rpartition("/")[2]
        untyped = "type" not in target  # the type encodes itself, to any JSON value
        entry = {"type": SCALARS.get(name, "any")} if name in SCALARS or untyped else {"ref": name}
    elif "items" in schema:
        entry = {"type": "list", "items": value(schema["items"], schemas)}
    elif isinstance(schema.get("additionalProperties"), dict):
        entry = {"type": "map", "items": value(schema["additionalProperties"], schemas)}
    elif "type" not in schema or schema["type"] == "object":
        entry = {"type": "any"}
    else:
        entry = {"type": "bytes" if schema.get("format") == "byte" else schema["type"]}
    strategies = schema.get("x-kubernetes-patch-strategy", "").split(",")
    key = schema.get("x-kubernetes-patch-merge-key")
    merged = ("map" if key else "set") if "merge" in strategies else None
    found = {
        "list": schema.get("x-kubernetes-list-type", merged),
        "keys": schema.get("x-kubernetes-list-map-keys", [key] if key else None),
        "map": schema.get("x-kubernetes-map-type", target.get("x-kubernetes-map-type")),
        "default": schema.get("default"),
        "patch": next((s for s in strategies if s in {"merge", "replace"}), None),
        "merge_key": key,
    }
    return entry | {name: fact for name, fact in found.items() if fact is not None}


def types(found: dict[str, bytes], version: str) -> Table:
    schemas: Table = {}
    for document in found.values():
        schemas |= json.loads(document).get("components", {}).get("schemas", {})
    structs = go_structs(version)
    table, kinds = {}, {}
    untagged = []
    for name, schema in sorted(schemas.items()):
        for kind in schema.get("x-kubernetes-group-version-kind", ()):
            kinds["/".join([kind["group"], kind["version"], kind["kind"]])] = name
        if name not in SCALARS and "type" in schema:
            facts = dict(go_fields(structs, name))
            if schema.get("properties") and not facts and name != VERSION_INFO:
                untagged.append(name)
            table[name] = {
                key: value(field, schemas) | facts.get(key, {})
                for key, field in schema.get("properties", {}).items()
            }
    if untagged:
        raise SystemExit(
            f"Kubernetes 1.{version}: found no Go tags for {', '.join(untagged)}; "
            "add the module that has these types to PACKAGES or MOVED"
        )
    return {"kinds": kinds, "types": table}


def dra_api(table: Table, version: str) -> Table:
    """Describes resource.k8s.io: the API versions of each kind, its types and feature gates."""
    kinds, found = {}, {}
    source = module("api", f"0.{version}") / "resource"

    def name_of(entry: Table) -> str:
        if "items" in entry:
            return f"{entry['type']} of {name_of(entry['items'])}"
        if "ref" not in entry:
            return str(entry["type"])
        *_, group, api_version, name = entry["ref"].split(".")
        if name not in found:
            gates = field_gates(source / api_version, name) if group == "resource" else {}
            fields = table["types"][entry["ref"]]
            found[name] = {
                key: {"type": name_of(field)}
                | {fact: field[fact] for fact in ("pointer", "omit", "default") if field.get(fact)}
                | ({"gate": " + ".join(gates[key])} if gates.get(key) else {})
                for key, field in sorted(fields.items(), key=lambda f: f[1].get("proto", []))
            }
        return str(name)

    for kind in KINDS:
        names = {v: f"resource.k8s.io/{v}/{kind}" for v in ("v1", "v1beta2", "v1beta1", "v1alpha3")}
        kinds[kind] = [v for v, name in names.items() if name in table["kinds"]]
        name_of({"ref": table["kinds"][names[kinds[kind][0]]]})
    return {"kinds": kinds, "gates": dict(feature_gates(version)), "types": found}


def field_gates(package: Path, struct: str) -> dict[str, list[str]]:
    body = dict(_STRUCT.findall((package / "types.go").read_text()))[struct]
    return {
        field: re.findall(r"\w+", " ".join(re.findall(r"\+featureGate=(.*)", comment)))
        for comment, field in _GATED.findall(body)
    }


def feature_gates(version: str) -> Iterator[tuple[str, str]]:
    listed = "test/compatibility_lifecycle/reference/versioned_feature_list.yaml"
    for gate in yaml.safe_load((module("kubernetes", f"1.{version}") / listed).read_text()):
        if gate["name"].startswith("DRA"):
            # A server is compatible with the previous version unless its flags say otherwise.
            *_, spec = (s for s in gate["versionedSpecs"] if "minCompatibilityVersion" not in s)
            default = "on" if spec["default"] else "off"
            yield gate["name"], "locked" if spec["lockToDefault"] else default


def _compressed(content: bytes) -> bytes:
    filters = [{"id": lzma.FILTER_LZMA2, "preset": 9 | lzma.PRESET_EXTREME, "dict_size": 1 << 24}]
    return lzma.compress(content, filters=filters)


def main() -> None:
    for minor, version in VERSIONS.items():
        found = documents(module("kubernetes", f"1.{version}"))
        table = types(found, version)
        text = yaml.safe_dump(
            dra_api(table, version), sort_keys=False, default_flow_style=None, width=100
        )
        (RECORDED / f"1.{minor}.yaml").write_text(f"# Written by sandbox/record.py.\n{text}")
        if f"1.{minor}" in SANDBOX_VERSIONS:
            text = json.dumps(table, separators=(",", ":"), sort_keys=True)
            (DATA / f"openapi-{minor}.tar.xz").write_bytes(archive(found))
            (DATA / f"types-{minor}.json.xz").write_bytes(_compressed(text.encode()))


if __name__ == "__main__":
    main()
