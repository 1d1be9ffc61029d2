"""``dra lint`` on the files of a repository: unreadable files do not hide errors in others."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from dra_testing.programs import command_line
from dra_testing.programs.command_line import Result

BAD_NAME = """\
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: Gpu_1}
spec: {}
"""
WORKFLOW = "name: test\non: {push: {branches: [main]}}\njobs: {}\n"
HELM = "{{- if .Values.gpu }}\nkind: DeviceClass\nmetadata: {name: {{ .Values.gpu }}}\n{{- end }}\n"


def lint(folder: Path, *arguments: str, prefix: tuple[str, ...] = ()) -> Result:
    if not prefix:
        with contextlib.chdir(folder):
            return command_line.dra("lint", "-f", ".", *arguments)
    command = [*prefix, sys.executable, "-m", "dra_cli", "lint", "-f", ".", *arguments]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    return Result(done.returncode, done.stdout, done.stderr)


def write(folder: Path, **files: str | bytes) -> None:
    for name, content in files.items():
        data = content.encode() if isinstance(content, str) else content
        (folder / f"{name}.yaml").write_bytes(data)


def test_a_repository_with_workflows_and_charts(tmp_path: Path) -> None:
    for name in (".github/workflows", "charts/gpu/templates", "deploy"):
        (tmp_path / name).mkdir(parents=True)
    write(tmp_path / ".github" / "workflows", ci=WORKFLOW)
    write(tmp_path / "charts" / "gpu" / "templates", gpu=HELM)
    write(tmp_path / "deploy", patch="- {op: remove, path: /spec}", empty="", gpu=BAD_NAME)
    named = "charts/gpu/templates/gpu.yaml"
    done = lint(tmp_path, named)
    assert done.status == 2
    assert "deploy/gpu.yaml:3: error: DeviceClass Gpu_1: metadata.name: " in done.out
    (unreadable,) = [line for line in done.err.splitlines() if line.startswith("dra: ")]
    assert unreadable.startswith("dra: charts/gpu/templates/gpu.yaml: ")
    assert "it looks like a template: render it first" in unreadable
    report = json.loads(lint(tmp_path, named, "-o", "json").out)
    assert (report["unreadable"], len(report["findings"])) == (
        [unreadable.removeprefix("dra: ")],
        1,
    )


@pytest.mark.parametrize(
    "pattern", ["templates", "charts/*/templates/", "**/templates/**", "charts", "bad.yaml"]
)
def test_excluded_files_are_not_read(tmp_path: Path, pattern: str) -> None:
    (tmp_path / "charts" / "gpu" / "templates").mkdir(parents=True)
    write(tmp_path / "charts" / "gpu" / "templates", bad=BAD_NAME + "x: [")
    write(tmp_path, gpu=BAD_NAME)
    assert lint(tmp_path).status == 2
    done = lint(tmp_path, "--exclude", pattern)
    assert (done.status, done.out.count("Gpu_1: metadata.name")) == (1, 1)


UNREADABLE: dict[str, Any] = {
    "no YAML": lambda path: path.write_text("a: ["),
    "no bool": lambda path: path.write_text("a: !!bool maybe"),
    "no int": lambda path: path.write_text("a: !!int ''"),
    "Latin-1": lambda path: path.write_bytes("a: ü".encode("latin-1")),
    "too large": lambda path: os.truncate(path, 2**40) if path.touch() is None else None,
    "a link to itself": lambda path: path.symlink_to(path),
    "a link to nothing": lambda path: path.symlink_to("/nowhere"),
}


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize("kind", UNREADABLE)
def test_errors_name_unreadable_files(tmp_path: Path, kind: str) -> None:
    UNREADABLE[kind](tmp_path / "a.yaml")
    write(tmp_path, b=BAD_NAME)
    done = lint(tmp_path)
    is_unrelated = kind in ("no YAML", "no bool", "no int", "Latin-1")
    assert done.status == (1 if is_unrelated else 2)
    assert done.err.startswith("dra: a.yaml: ")
    assert "b.yaml:3: error: DeviceClass Gpu_1: metadata.name" in done.out


def test_a_folder_that_can_be_listed_but_not_entered(tmp_path: Path) -> None:
    (tmp_path / "closed").mkdir()
    write(tmp_path / "closed", a=BAD_NAME)
    (tmp_path / "closed").chmod(0o444)
    write(tmp_path, b=BAD_NAME)
    as_user = ("setpriv", "--bounding-set=-dac_override,-dac_read_search") * (os.geteuid() == 0)
    done = lint(tmp_path, "-f", "closed/b.yaml", prefix=as_user)
    (tmp_path / "closed").chmod(0o755)
    assert (done.status, done.out.count("Gpu_1: metadata.name")) == (2, 1)
    for name in "ab":
        assert f"dra: closed/{name}.yaml: Permission denied\n" in done.err


def test_a_file_name_that_is_not_utf_8(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONIOENCODING", "utf-8:strict")  # as with LANG=en_US.UTF-8
    (tmp_path / os.fsdecode(b"\xfc.yaml")).write_text(BAD_NAME)
    assert lint(tmp_path).out.startswith("\\xfc.yaml:3: error: DeviceClass Gpu_1: ")


def test_a_custom_resource_that_is_called_a_list_is_skipped(tmp_path: Path) -> None:
    write(tmp_path, a="{apiVersion: example.com/v1, kind: AllowList, items: [a, b]}")
    assert lint(tmp_path).status == 0


def test_an_empty_pattern_excludes_nothing(tmp_path: Path) -> None:
    """As from a variable that is not set."""
    write(tmp_path, a=BAD_NAME)
    assert "Gpu_1: metadata.name" in lint(tmp_path, "--exclude", "").out


def test_pipes_and_links_to_folders_are_ignored(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe.yaml")
    (tmp_path / "again").symlink_to(tmp_path)
    (tmp_path / "folder.yaml").mkdir()
    write(tmp_path, b=BAD_NAME)
    done = lint(tmp_path)
    assert (done.status, done.out.count("\n")) == (1, 1)


@pytest.mark.parametrize("broken", ["a: [", "a: {{ .Values.x }}", "[a]: 1", "a: \0", "\tb: 1"])
def test_documents_around_an_invalid_one_are_checked(tmp_path: Path, broken: str) -> None:
    write(tmp_path, a="---\n".join([BAD_NAME, f"{broken}\n", BAD_NAME.replace("Gpu_1", "Gpu_2")]))
    # A template is left out unless it is named.
    done = lint(tmp_path, "a.yaml") if "{{" in broken else lint(tmp_path)
    assert done.status == 2
    lines = (tmp_path / "a.yaml").read_text().splitlines()
    last = next(number for number, line in enumerate(lines, start=1) if "Gpu_2" in line)
    assert "a.yaml:3: error: DeviceClass Gpu_1: metadata.name" in done.out
    assert f"a.yaml:{last}: error: DeviceClass Gpu_2: metadata.name" in done.out
    assert done.err.startswith("dra: a.yaml, document 2: ")


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_byte_order_marks_and_windows_line_ends(tmp_path: Path, encoding: str) -> None:
    """kubectl reads them as well."""
    write(tmp_path, a=BAD_NAME.replace("\n", "\r\n").encode(encoding))
    assert "DeviceClass Gpu_1: metadata.name" in lint(tmp_path).out


def test_json_with_tabs_and_escapes_and_several_objects(tmp_path: Path) -> None:
    data = {"apiVersion": "resource.k8s.io/v1", "kind": "DeviceClass"}
    objects = [{**data, "metadata": {"name": f"{name}_😀"}, "spec": {}} for name in "ab"]
    (tmp_path / "a.json").write_text("\n".join(json.dumps(o, indent="\t") for o in objects))
    done = lint(tmp_path)
    assert done.status == 1
    assert done.out.count("DeviceClass") == 2
    assert "error: DeviceClass b_😀: metadata.name" in done.out


def test_other_paths_are_checked_if_one_does_not_exist(tmp_path: Path) -> None:
    write(tmp_path, a=BAD_NAME)
    (tmp_path / "empty").mkdir()
    done = lint(tmp_path, "-f", "nowhere", "-f", "empty")
    assert (done.status, done.out.count("Gpu_1: metadata.name")) == (2, 1)
    assert "dra: nowhere: No such file or directory\n" in done.err
    assert "dra: empty: contains no files with suffix .yaml" in done.err


@pytest.mark.parametrize("template", [HELM, 'kind: DeviceClass\nx: "{{ include "name" . }}"\n'])
def test_a_go_template_outside_a_chart_is_left_out_whole(tmp_path, template):
    write(tmp_path, good=BAD_NAME.replace("Gpu_1", "gpu"), job=f"{BAD_NAME}---\n{template}")
    done = lint(tmp_path, "--strict")
    assert (done.status, done.out) == (0, "")
    assert "job.yaml: templates are not checked" in done.err


def test_braces_in_a_string_do_not_excuse_a_broken_manifest(tmp_path):
    write(tmp_path, good=BAD_NAME, broken=BAD_NAME + 'note: "{{ $labels.node }}"\nx: [')
    assert lint(tmp_path).status == 2


def test_a_duplicate_key_is_a_warning_in_files_about_dra(tmp_path):
    write(tmp_path, gpu=BAD_NAME + "metadata: {name: gpu}", other="a: 1\na: 2")
    done = lint(tmp_path, "-o", "json")
    (finding,) = json.loads(done.out)["findings"]
    assert (finding["file"], finding["line"], finding["type"]) == ("gpu.yaml", 5, "duplicate-key")
    assert (done.status, lint(tmp_path, "--strict").status) == (0, 1)
