"""Break a safety rule on purpose, in a copy of the tree, and see the tests fail."""

from __future__ import annotations

import ast
import os
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from dra_testing.plugins import premerge
from testcluster.repository import REPOSITORY

_WORD = re.compile(r"'([^']*)'")


def load() -> list[dict[str, Any]]:
    """All mutants, each with the ``place`` that heads its entry."""
    places = tomllib.loads((Path(__file__).parent / "mutants.toml").read_text())
    return [{"place": place, **mutant} for place, group in places.items() for mutant in group]


each_mutant = pytest.mark.parametrize("mutant", load(), ids=lambda mutant: mutant["fault"])


@pytest.mark.soak
@each_mutant
def test_it_applies(mutant):
    file, text = mutated(mutant)
    assert text != (REPOSITORY / file).read_text()
    assert [test for test in mutant["tests"] if not premerge.is_defined(f"tests/{test}")] == []


@each_mutant
def test_one_of_its_tests_runs_before_a_merge(mutant):
    tests = [f"tests/{test}" for test in mutant["tests"]]
    assert any(map(premerge.has, tests)), f"add one of {tests} to a list in tests/premerge"


@pytest.mark.large
@each_mutant
def test_it_is_noticed(mutant):
    for test, done in _tried(mutant):
        output = f"{test}\n{done.stdout[-3000:]}{done.stderr[-1000:]}"
        assert done.returncode == pytest.ExitCode.TESTS_FAILED, output
        assert "Failed: Timeout" not in done.stdout, output


def mutated(mutant: dict[str, Any]) -> tuple[Path, str]:
    """The file to change, relative to the root, and its text with the fault.

    Raises LookupError if what it changes is not in its place, or more than once.
    """
    place, (old, _, new) = mutant["place"], mutant["change"].partition(" => ")
    module, in_python, definition = place.partition(":")
    if not in_python:
        text = (REPOSITORY / place).read_text()
        if text.count(old) != 1:
            raise LookupError(f"{place} has {old!r} {text.count(old)} times")
        return Path(place), text.replace(old, new)
    path = f"*/{module.replace('.', '/')}"
    for file in (*REPOSITORY.glob(f"{path}.py"), *REPOSITORY.glob(f"{path}/__init__.py")):
        text = file.read_text()
        scope: Any = ast.parse(text)
        for name in definition.split("."):
            scope = next((s for s in getattr(scope, "body", ()) if _name(s) == name), None)
        if scope is not None:
            return file.relative_to(REPOSITORY), _replaced(text, scope, old, new)
    raise LookupError(f"there is no {place}")


def _name(statement: ast.stmt) -> str:
    """What a statement defines or assigns."""
    target = getattr(statement, "targets", [getattr(statement, "target", statement)])[0]
    return str(getattr(target, "id", getattr(target, "name", "")))


def _replaced(text: str, definition: ast.AST, old: str, new: str) -> str:
    """Replace the part of a definition that is built like ``old``, whatever its names are now.

    Of several, the one that has most names and strings in common with ``old``.
    """
    wanted: ast.AST = ast.parse(old).body[0]
    match wanted, ast.parse(new).body:
        case ast.Expr(value=wanted), [ast.Expr()]:
            new = f"({new})"
    form, words = _form(wanted)
    parts = [node for node in ast.walk(definition) if type(node) is type(wanted)]
    alike: list[tuple[int, list[str], Any]] = [
        (sum(map(str.__eq__, words, names)), names, part)
        for part, (found, names) in zip(parts, map(_form, parts), strict=True)
        if found == form
    ]
    best = max((common for common, *_ in alike), default=0)
    if [common for common, *_ in alike].count(best) != 1:
        raise LookupError(f"{old!r} fits {len(alike)} parts of its definition equally")
    _, names, part = next(entry for entry in alike if entry[0] == best)
    renamed = dict(zip(words, names, strict=True))
    new = re.sub(r"\w+", lambda word: renamed.get(word[0], word[0]), new)
    lines = text.encode().splitlines(keepends=True)
    start = len(b"".join(lines[: part.lineno - 1])) + part.col_offset
    end = len(b"".join(lines[: part.end_lineno - 1])) + part.end_col_offset
    return (text.encode()[:start] + new.encode() + text.encode()[end:]).decode()


def _form(node: ast.AST) -> tuple[str, list[str]]:
    """A syntax tree without its names and strings, and these."""
    text = ast.dump(node)
    return _WORD.sub("", text), _WORD.findall(text)


def _tried(mutant: dict[str, Any]) -> Iterator[tuple[str, subprocess.CompletedProcess[str]]]:
    """Each test of the mutant with its result, run by itself."""
    file, text = mutated(mutant)
    with tempfile.TemporaryDirectory(prefix="mut") as name:
        copy = Path(name) / "tree"
        ignored = shutil.ignore_patterns(".git", ".venv", "dist", "__pycache__", ".*_cache")
        shutil.copytree(REPOSITORY, copy, ignore=ignored)
        (copy / file).write_text(text)
        for test in mutant["tests"]:
            yield test, _run(copy, test, mutant.get("factor", 1))


def _run(copy: Path, test: str, factor: int) -> subprocess.CompletedProcess[str]:
    project = tomllib.loads((copy / "pyproject.toml").read_text())
    packages = project["tool"]["hatch"]["build"]["targets"]["wheel"]["packages"]
    sources = os.pathsep.join(str((copy / package).parent) for package in packages)
    return subprocess.run(
        [
            sys.executable,
            "-m",
            "pytest",
            "-q",
            "-x",
            "-p",
            "no:cacheprovider",
            "-p",
            "no:dra_testing.plugins.selection",  # it would skip a test that needs a real cluster
            f"tests/{test}",
        ],
        cwd=copy,
        env=os.environ | {"PYTHONPATH": sources, "DRAGOMAN_SOAK": str(factor)},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
