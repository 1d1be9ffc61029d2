"""Parses a CEL expression to a syntax tree, and expands macros such as ``exists``.

cel-python parses (:mod:`.grammar`). :mod:`.dialect` gives it the tokens, and :mod:`.actions` makes
the nodes, so that syntax and trees are those of cel-go 0.29.2, the CEL library of Kubernetes.

Parsing stops at the first unexpected token, and reports it together with the invalid literals,
identifiers and macro arguments before it. Deep nesting takes no room on Python's stack.
"""

from __future__ import annotations

import re
from typing import Final

from dra_core.cel.errors import CompileError, Issue
from dra_core.cel.syntax.actions import Actions
from dra_core.cel.syntax.builder import Builder
from dra_core.cel.syntax.dialect import Feeder
from dra_core.cel.syntax.grammar import Parser
from dra_core.cel.syntax.nesting import Nesting
from dra_core.cel.syntax.tree import Parsed

#: The limit of cel-go. The limit of the API, ``MAX_LENGTH``, is lower and counts bytes.
MAX_CODE_POINTS: Final = 100_000

_SURROGATES: Final = re.compile("[\ud800-\udfff]")


def parse(source: str) -> Parsed:
    """Parses a CEL expression. Raises ``CompileError`` with all syntax errors found.

    An unpaired UTF-16 surrogate is read as U+FFFD, as the API server does when it decodes JSON.
    """
    if len(source) > MAX_CODE_POINTS:
        text = f"expression has {len(source)} characters, at most {MAX_CODE_POINTS} are allowed"
        raise CompileError(source[:80], (Issue(0, text),))
    if not source.isascii():
        source = _SURROGATES.sub("\ufffd", source)
    builder = Builder(source)
    nesting = Nesting(builder)
    parser = Parser(Actions(builder, nesting).by_rule())
    Feeder(builder, nesting, parser).run()
    if builder.issues:
        builder.raise_issues()
    return Parsed(source, parser.result.node, builder.positions())
