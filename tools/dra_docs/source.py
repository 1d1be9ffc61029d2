"""Reads what only the source text has: ``#:`` comments, and the arguments of calls."""

from __future__ import annotations

import ast
import functools
import importlib
import inspect
import itertools
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any


@dataclass(frozen=True)
class Module:
    lines: list[str]
    tree: ast.Module

    def comment(self, node: ast.stmt) -> str:
        """Returns the ``#:`` comment above a statement, on one line."""
        above = (line.strip() for line in reversed(self.lines[: node.lineno - 1]))
        found = list(itertools.takewhile(lambda line: line.startswith("#:"), above))
        return " ".join(line[2:].strip() for line in reversed(found))

    def heading(self, node: ast.stmt) -> str:
        """Returns the nearest indented ``#`` comment above a statement."""
        above = reversed(self.lines[: node.lineno - 1])
        return next((line.strip()[2:] for line in above if line.startswith("    # ")), "")

    def text(self, node: ast.expr) -> str:
        return ast.get_source_segment("\n".join(self.lines), node) or ""

    def calls(self) -> Iterator[tuple[str, ast.Call]]:
        """Yields each call with the last name of what is called: ``add`` for ``metrics.add()``."""
        for node in ast.walk(self.tree):
            if isinstance(node, ast.Call):
                yield getattr(node.func, "attr", getattr(node.func, "id", "")), node

    def resolve(self, node: ast.expr) -> ast.expr:
        """Returns the expression that is assigned to a name in this module, or else ``node``."""
        return self._assigned.get(node.id, node) if isinstance(node, ast.Name) else node

    @functools.cached_property
    def _assigned(self) -> Mapping[str, ast.expr]:
        return {
            name: node.value
            for node in ast.walk(self.tree)
            if isinstance(node, ast.Assign | ast.AnnAssign) and node.value
            if (name := assigned_name(node))
        }


def assigned_name(node: ast.Assign | ast.AnnAssign) -> str:
    target = node.targets[0] if isinstance(node, ast.Assign) else node.target
    return target.id if isinstance(target, ast.Name) else ""


@functools.cache
def _read(path: Path) -> Module:
    text = path.read_text()
    return Module(text.splitlines(), ast.parse(text))


def modules(package: str) -> list[Module]:
    folder = Path(importlib.import_module(package).__path__[0])
    return [_read(path) for path in sorted(folder.rglob("*.py"))]


def definition(value: Any) -> tuple[Module, ast.ClassDef | ast.FunctionDef]:
    """Finds the source of a class or function that is defined at the top of its module."""
    module = _read(Path(inspect.getfile(inspect.unwrap(value))))
    found = [n for n in module.tree.body if isinstance(n, ast.ClassDef | ast.FunctionDef)]
    return module, [node for node in found if node.name == value.__name__][-1]
