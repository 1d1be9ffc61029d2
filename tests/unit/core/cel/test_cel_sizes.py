"""A small selector that would take gigabytes fails early, and blames dragoman's limit."""

import tracemalloc

import pytest

from dra_core.cel.devices import device_input
from dra_core.cel.errors import CompileError, EvaluationFailed
from dra_core.cel.library import bounds
from dra_core.cel.program import compile_selector
from dra_core.model.devices import Device

DEVICE = device_input("gpu.example.com", Device("d"))
EURO = "\u20ac"


def repeated(unit, thousands):
    """An expression for a long text. The API server's estimate takes that text for empty."""
    thousand = f"dyn(['{'x' * 1000}']).join()"
    return f"{thousand}.replace('x', r'{unit * thousands}')"


def matches(selector):
    return compile_selector(selector).matches(DEVICE)


TOO_LARGE = {
    "split into characters": f"{repeated(EURO, 1001)}.split('').size() > 0",
    "split at commas": f"{repeated(',', 1000)}.split(',').size() > 0",
    "Unicode classes": "device.driver.matches(" + repeated(r"\pL", 1) + ")",
    "counted repetitions": f"device.driver.matches({repeated('a{0,999}', 1)})",
    "repetitions without an end": f"device.driver.find({repeated('a{999,}', 1)}) == ''",
    "long pattern": f"device.driver.matches({repeated('.', 501)})",
    "named format": f"format.dns1123Subdomain().validate({repeated('a.', 501)}).hasValue()",
    "version": f"isSemver({repeated('1.', 501)})",
    "IP address": f"isIP({repeated('1:', 501)})",
    "URL": f"isURL({repeated('/a', 501)})",
}


@pytest.mark.parametrize("case", TOO_LARGE)
def test_the_evaluation_fails_at_our_limit(case):
    with pytest.raises(EvaluationFailed, match=r"exceeds dragoman's limit of \d+"):
        matches(TOO_LARGE[case])


TOO_LARGE_PATTERNS = {
    "Unicode classes": r"\pC" * 3300,
    "counted repetitions": "a{0,999}b{0,999}" * 300,
    "large once compiled": r"(\pL{400}){2}",
}


@pytest.mark.parametrize("function", ["matches('a', PATTERN)", "'a'.matches(PATTERN)"])
@pytest.mark.parametrize("case", TOO_LARGE_PATTERNS)
def test_a_constant_pattern_fails_at_our_limit_when_it_is_compiled(case, function):
    with pytest.raises(CompileError, match="exceeds dragoman's limit"):
        compile_selector(function.replace("PATTERN", f"r'{TOO_LARGE_PATTERNS[case]}'"))


def test_the_matches_of_a_pattern_are_limited_like_any_list(monkeypatch):
    monkeypatch.setattr(bounds, "MAX_ITEMS", 3)
    assert matches("'abc'.findAll('.').size() == 3")
    with pytest.raises(EvaluationFailed, match="exceeds dragoman's limit"):
        matches("'abcd'.findAll('.').size() == 4")


UUID = "GPU-[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}"
WITHIN_THE_LIMITS = {
    "150 patterns of UUIDs": f"!device.driver.matches('{'|'.join([UUID] * 150)}')",
    "escapes that look like repetitions": "!'a'.matches(r'" + r"\x{2028}" * 600 + "')",
    "the first parts of a long text": f"{repeated(',', 1000)}.split(',', 2).size() == 2",
    "a long text with few parts": f"{repeated('a', 2000)}.split(',').size() == 1",
}


@pytest.mark.parametrize("case", WITHIN_THE_LIMITS)
def test_large_selectors_that_need_little_memory_still_match(case):
    assert matches(WITHIN_THE_LIMITS[case])


def test_formatting_a_list_takes_a_few_bytes_for_each_character():
    program = compile_selector(f"'%s'.format([[{repeated(EURO, 100)}]]) != ''")
    tracemalloc.start()
    try:
        assert program.matches(DEVICE)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 20 * 100_000
