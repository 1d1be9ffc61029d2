"""Remove each rule of ``dra_core.validation`` in turn: a unit test must fail.

A rule is a statement that reports problems, directly or through a function that returns them.
"""

from __future__ import annotations

import ast
import gc
import sys
from collections.abc import Iterator
from pathlib import Path
from types import CodeType, FrameType, FunctionType
from typing import Any, Final

import pytest
from _pytest.runner import runtestprotocol

ROOT: Final = Path(__file__).resolve().parents[2]
TESTS: Final = [*ROOT.glob("tests/unit/test_validation_*.py"), ROOT / "tests/unit/test_lint.py"]
FILES: Final = sorted(ROOT.glob("core/dra_core/validation/*.py"))
TREES: Final = {str(file): ast.parse(file.read_text()) for file in FILES}
DEFINED: Final = [n for t in TREES.values() for n in ast.walk(t) if isinstance(n, ast.FunctionDef)]
REPORTING: Final = {"Problem", "InvalidObject"} | {
    f.name for f in DEFINED if f.returns and "Problem" in ast.unparse(f.returns)
}


def remains(statement: ast.stmt) -> str:
    """What replaces a rule; empty for other statements."""
    calls = [node.func for node in ast.walk(statement) if isinstance(node, ast.Call)]
    if REPORTING.isdisjoint(getattr(f, "id", getattr(f, "attr", "")) for f in calls):
        return ""
    match statement:
        case ast.Expr(value=ast.Yield() | ast.YieldFrom()):
            return "yield from ()"
        case ast.Expr() | ast.AugAssign() | ast.Raise():
            return "pass"
        case ast.Return():
            return "return []"
        case ast.Assign(targets=[target]) | ast.AnnAssign(target=target):
            return f"{ast.unparse(target)} = []"
    return ""


def removed(tree: ast.Module) -> Iterator[ast.stmt]:
    """Each rule of a module, while the tree is without it."""
    for node in ast.walk(tree):
        for _, block in ast.iter_fields(node):
            for number, rule in enumerate(block if isinstance(block, list) else ()):
                if isinstance(rule, ast.stmt) and node is not tree and (text := remains(rule)):
                    block[number] = ast.parse(text).body[0]
                    yield rule
                    block[number] = rule


def functions(code: CodeType) -> Iterator[tuple[tuple[str, int], CodeType]]:
    for part in code.co_consts:
        if isinstance(part, CodeType):
            yield (part.co_qualname, part.co_firstlineno), part
            yield from functions(part)


def fails(test: pytest.Item) -> bool:
    return any(report.failed for report in runtestprotocol(test, log=False, nextitem=None))


def pytest_runtestloop(session: pytest.Session) -> bool:
    """Instead of once, run the tests for each rule until one fails."""
    lines: dict[pytest.Item, set[tuple[str, int]]] = {test: set() for test in session.items}

    def trace(frame: FrameType, event: str, _: object) -> Any:
        lines[test].add((frame.f_code.co_filename, frame.f_lineno))
        return trace if frame.f_code.co_filename in TREES else None

    for test in lines:
        sys.settrace(trace)
        assert not fails(test), f"{test.nodeid} fails although no rule is removed"
    sys.settrace(None)
    count = 0
    for file, tree in TREES.items():
        alive = [f for f in gc.get_objects() if isinstance(f, FunctionType)]
        whole = {f: f.__code__ for f in alive if f.__code__.co_filename == file}
        for rule in removed(tree):
            count += 1
            changed = dict(functions(compile(tree, file, "exec")))
            for function, code in whole.items():
                function.__code__ = changed[code.co_qualname, code.co_firstlineno]
            own = {(file, line) for line in range(rule.lineno, (rule.end_lineno or 0) + 1)}
            if not any(own & lines[test] and fails(test) for test in lines):
                session.testsfailed += 1
                print(f"{Path(file).relative_to(ROOT)}:{rule.lineno}: {ast.unparse(rule)}")
        for function, code in whole.items():
            function.__code__ = code
    print(f"{count} rules removed in turn, {session.testsfailed} without a test that fails")
    return True


if __name__ == "__main__":
    options = ["-sqq", "-p", "no:cacheprovider", "--assert=plain", "--tb=line", "--no-summary"]
    sys.exit(pytest.main([*options, *map(str, TESTS)], [sys.modules[__name__]]))
