"""``dra`` imports only what a command uses, and all commands read the same large inputs."""

import gc
import json
import random
import subprocess
import sys
import tracemalloc

import pytest
import yaml

from dra_cli.inputs import documents
from dra_core import input_limits, wire
from dra_core.allocation.allocator.published import PublishedSlice
from dra_core.cel import CelError
from dra_core.errors import InvalidValue
from dra_driver.profiles.host import sets
from dra_service.manifests import yaml_values
from dra_testing.plugins.soak import cases
from dra_testing.programs.command_line import dra
from testcluster.repository import REPOSITORY

CLASS = "apiVersion: resource.k8s.io/v1\nkind: DeviceClass\nmetadata: {name: gpu}\nspec: {}\n"
HEAVY = (
    "celpy",
    "lark",
    "kubernetes",
    "urllib3",
    "grpc",
    "structlog",
    "asyncio",
    "ssl",
    "importlib.metadata",
)
PROGRAMS = ("dra_driver", "dra_operator", "dra_sandbox")
READERS = [
    "lint",
    "devices",
    "doctor",
    "explain pod a",
    "simulate",
    "cel true",
]


def imported(*arguments, text=""):
    code = (
        "import sys; from dra_cli.__main__ import main; status = main();"
        "print(status, *sys.modules, file=sys.stderr)"
    )
    command = [sys.executable, "-c", code, *arguments]
    done = subprocess.run(command, input=text, capture_output=True, text=True, check=True)
    status, *modules = done.stderr.splitlines()[-1].split()
    return int(status), set(modules)


@pytest.mark.parametrize(("word", "expected"), [("--help", 0), ("version", 0), ("lnit", 2)])
def test_the_list_of_commands_imports_none_of_them(word, expected):
    status, modules = imported(word)
    assert status == expected
    assert not modules & {*HEAVY, *PROGRAMS, "yaml", "dra_cli.commands", "dra_core.model"}


def test_lint_imports_no_client_and_no_allocator():
    status, modules = imported("lint", "-", text=CLASS)
    assert status == 0
    assert not modules & {*HEAVY, *PROGRAMS, "dra_core.allocation"}
    assert not modules & {"dra_service.kube", "dra_service.process"}
    assert {m for m in modules if m.startswith("dra_cli.commands.")} == {"dra_cli.commands.lint"}


@pytest.mark.parametrize("command", ["devices", "doctor"])
def test_a_file_without_selectors_needs_neither_client_nor_parser(command):
    _, modules = imported(command, "-f", "-", text=CLASS)
    assert "dra_core.cluster.snapshot" in modules
    assert not modules & {"kubernetes", "celpy"}


@pytest.mark.parametrize("command", READERS)
def test_all_commands_have_the_same_limits(command, tmp_path, monkeypatch):
    def error(text):
        (tmp_path / "a.yaml").write_text(text)
        done = dra(*command.split(), "-f", tmp_path / "a.yaml")
        assert done.status in (1, 2)
        return done.err

    monkeypatch.setattr(input_limits, "MAX_SIZE", 2**20)
    monkeypatch.setattr(input_limits, "MAX_VALUES", 1000)
    assert "larger than 1 MiB" in error("#" * 2**20 + "\n")
    assert "more than 1000 values" in error(json.dumps({"a": [0] * 999}))
    assert "deeper than 100 levels" in error('{"a":' * 101 + "1" + "}" * 101)
    aliases = "".join(f"a{n + 1}: &a{n + 1} [{f'*a{n},' * 10}]\n" for n in range(7))
    assert "4000000 additional values" in error(f"a0: &a0 x\n{aliases}")


@pytest.mark.slow
def test_lint_takes_a_file_as_large_as_the_dump_of_5000_nodes(tmp_path):
    (tmp_path / "a.json").write_text(json.dumps(yaml.safe_load(CLASS)) + " " * 72 * 10**6)
    done = dra("lint", str(tmp_path / "a.json"))
    assert done.status == 0
    assert "0 errors" in done.err


@pytest.mark.parametrize("alias", ["", "b: &b 1\nc: *b\n"])
@pytest.mark.parametrize(("levels", "errors"), [(100, 0), (101, 1)])
def test_the_limit_of_depth_is_exact(alias, levels, errors, tmp_path):
    (tmp_path / "a.yaml").write_text(f"{alias}a: {'[' * (levels - 1)}{']' * (levels - 1)}")
    found = []
    read = list(documents.load(str(tmp_path / "a.yaml"), found.append))
    assert (len(read), len(found)) == (1 - errors, errors)


@pytest.mark.slow
def test_yaml_needs_no_more_memory_than_json(tmp_path):
    def item(n):
        attributes = {"model": {"string": "A100"}, "index": {"int": n}}
        return {"kind": "A", "metadata": {"name": f"a-{n}"}, "spec": {"attributes": attributes}}

    def peak(name, text):
        (tmp_path / name).write_text(text)
        gc.collect()
        tracemalloc.start()
        try:
            assert len(list(documents.load(str(tmp_path / name)))) == 500
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    whole = {"kind": "List", "items": [item(n) for n in range(500)]}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(input_limits, "MAX_SIZE", 2**18)  # read() reserves this much
        of_yaml = peak("a.yaml", yaml.safe_dump(whole))
        of_json = peak("a.json", json.dumps(whole, indent=4))
    # From Python 3.12 on, each of JSON's many strings is smaller.
    assert of_yaml <= of_json * (1.1 if sys.version_info >= (3, 12) else 1)


@pytest.mark.parametrize("tag", ["", "!other "])
def test_of_merged_mappings_the_first_wins(tag):
    text = f"a: &a {{size: 1}}\nb: &b {{size: 2}}\nc: {{<<: [*a, *b]}}\nd: {tag}x\n"
    assert next(yaml_values.values(text)).data["c"] == {"size": 1}


@pytest.mark.parametrize("tag", ["", "!other "])
def test_an_alias_means_the_latest_anchor_of_its_name(tag):
    text = f"a: &x {{n: 1}}\nb: *x\nc: &x [2]\nd: *x\ne: {tag}x\n"
    data = next(yaml_values.values(text)).data
    assert (data["b"], data["d"]) == (data["a"], [2])


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (f"```yaml\n{CLASS}```\n", "line 1 is a code fence"),
        (f"{CLASS}---\nmetadata:\n\tname: a\n", "line 7 is indented with a tab"),
        ("metadata:\n\xa0\xa0name: a\n", "line 2 has a no-break space"),
    ],
)
def test_what_a_copy_brings_along_is_named(text, cause, tmp_path):
    assert cause in dra("lint", "-", stdin=text).err
    (tmp_path / "sets.yaml").write_text(text)
    with pytest.raises(InvalidValue, match=cause):
        sets.read(tmp_path / "sets.yaml")


def test_a_pasted_kubeconfig_gets_the_same_hint(tmp_path):
    (tmp_path / "config").write_text("```yaml\nkind: Config\n```\n")
    assert "line 1 is a code fence" in dra("devices", "--kubeconfig", tmp_path / "config").err


@pytest.mark.parametrize("encoding", ["utf-16", "utf-8-sig"])
def test_device_sets_as_windows_saves_them(encoding, tmp_path):
    (tmp_path / "sets.yaml").write_bytes("domain: a.example\r\nsets: {}\r\n".encode(encoding))
    assert sets.read(tmp_path / "sets.yaml").domain == "a.example"


@pytest.mark.parametrize("text", ["[" + "{}," * 2000 + "{}]", "- {}\n" * 2000])
def test_too_many_values_are_refused_before_they_are_built(text, monkeypatch):
    monkeypatch.setattr(input_limits, "MAX_VALUES", 1000)
    monkeypatch.delattr(yaml_values, "_read")
    assert "more than 1000 values" in dra("lint", "-", stdin=text).err


@pytest.mark.parametrize("item", ["[],", "{},", "- 0\n"])
def test_millions_of_values_without_keys_are_refused_before_they_are_built(item, monkeypatch):
    monkeypatch.delattr(yaml_values, "_read")
    assert "2000000 values without a key" in dra("lint", "-", stdin=item * 2_000_001).err


@pytest.mark.slow
def test_a_lack_of_memory_is_one_line(tmp_path):
    (tmp_path / "a.json").write_text("[" + '{"a":[[[]]]},' * 10**6 + "0]")
    code = (
        "import resource; from dra_core import input_limits; from dra_cli.__main__ import main;"
        "input_limits.MAX_SIZE = 2**24; resource.setrlimit(resource.RLIMIT_DATA, (2**27, 2**27));"
        "raise SystemExit(main())"
    )
    command = [sys.executable, "-c", code, "lint", tmp_path / "a.json"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr.count("\n")) == (2, 1), done.stderr
    assert "out of memory" in done.stderr


@pytest.mark.parametrize(
    ("text", "line"),
    [
        ("x: 1\n---\na: {b: 1}\na: {c: 2}", 4),
        ('{"a": {"b": 1},\n"a": {"c": 2}}', 2),
        ('{"a": "\\ud83d\\ude00", "a": {"c": 2}}', 1),
        ("<<:\n  a: 1\n  a: {c: 2}", 3),
    ],
)
def test_of_a_duplicate_key_the_last_value_counts(text, line):
    *_, value = yaml_values.values(text)
    assert (value.data, value.duplicates) == ({"a": {"c": 2}}, ((line, "a"),))


@pytest.mark.parametrize("command", READERS)
def test_all_commands_warn_of_a_duplicate_key_and_go_on(command):
    plain = dra(*command.split(), "-f", "-", stdin=CLASS)
    twice = dra(*command.split(), "-f", "-", stdin="kind: Pod\n" + CLASS)
    assert twice.status == plain.status
    assert (twice.out + twice.err).count("input:3: warning: duplicate key 'kind'") == 1


def random_yaml(choose, depth=0):
    marks = choose(["", "", "", "", "", "", "&a ", "&b ", "&c ", choose(["", "", "!x ", "!!str "])])
    kind = choose("smml" if depth < 3 else "s") if depth else "m"
    if kind == "s":
        word = choose(["a", "1", "1e3", "y", "'y'", "~", "0b_", "0o7", "''", ".nan", "<<", "a b"])
        return choose([marks + word, marks + word, "*a ", "*b ", "x"])
    parts = [random_yaml(choose, depth + 1) for _ in range(choose([0, 1, 2, 2, 3]))]
    if kind == "l":
        return f"{marks}[{', '.join(parts)}]"
    keys = [*"abcdefgh", "<<", "<<", "<<", "'<<'", "y", "1", "*a ", "&b k"]
    return f"{marks}{{{', '.join(f'{choose(keys)}: {part}' for part in parts)}}}"


@pytest.mark.soak
def test_the_quick_reader_of_yaml_agrees_with_the_loader(monkeypatch):
    def read():
        return [repr([value[:3] for value in yaml_values.values(text)]) for text in texts]

    def unusual(*_):
        raise yaml_values._UnusualError

    choose, count = random.Random(0).choice, cases(1000, 3000)
    texts = [f"p: &{choose('ad')} {{a: 1, b: 2}}\nq: {random_yaml(choose)}\n" for _ in range(count)]
    texts += ["a: &a {x: 1, z: 2}\nb: &b {z: 3}\nc: {k: 0, <<: [*b, *a], x: 4}", "a: 1\n...\n*a"]
    texts += [file.read_text() for file in sorted(REPOSITORY.glob("manifests/examples/*/*.yaml"))]
    quick = read()
    monkeypatch.setattr(yaml_values, "_from_events", unusual)
    assert quick == read()


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ('device.driver == "a.io"', [True, True, None]),
        ('device.driver == "b.io"', [False, False, None]),
        ('device.attributes["a.io"].driver == "x"', [True, False, None]),
        ('[device].all(d, d.attributes["a.io"].driver == "x")', [True, False, None]),
    ],
)
def test_a_selector_of_the_driver_alone_still_fails_for_an_unreadable_device(expression, expected):
    def selected(device):
        try:
            return device.is_selected_by(expression)
        except CelError:
            return None

    values = [{"string": "x"}, {"string": "y"}, {"version": "one"}]
    devices = [{"name": f"d{n}", "attributes": {"driver": v}} for n, v in enumerate(values)]
    pool = {"name": "p", "generation": 1, "resourceSliceCount": 1}
    spec = {"driver": "a.io", "pool": pool, "allNodes": True, "devices": devices}
    item = {"apiVersion": wire.API_VERSION, "kind": "ResourceSlice", "metadata": {}, "spec": spec}
    assert list(map(selected, PublishedSlice(wire.read(item)).devices)) == expected
