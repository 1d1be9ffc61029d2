"""Reads ``tests/premerge``: the lists of the tests that ``.ci/run`` adds to ``make test``."""

import functools
import re

from dra_testing.plugins import suites
from testcluster.repository import REPOSITORY


@functools.cache
def entries():
    found = []
    for file in sorted((REPOSITORY / "tests" / "premerge").glob("*.txt")):
        found += [line for line in file.read_text().splitlines() if line and line[0] != "#"]
    return found


def has(test):
    return any(suites.selects(entry, test) for entry in entries())


def is_defined(test):
    """Whether the file has the class and the function of a test's ID. This imports nothing."""
    path, *names = test.partition("[")[0].removesuffix("::runTest").split("::")
    file = REPOSITORY / path
    if not file.is_file():
        return False
    source = file.read_text()
    return all(re.search(rf"\b{name}\b", source) for name in names)
