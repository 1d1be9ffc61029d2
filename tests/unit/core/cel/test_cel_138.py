"""Where CEL of Kubernetes 1.38 differs from 1.37. Expected values are those of 1.38.0."""

import pytest

from dra_core.cel.check.environment import Environment
from dra_core.cel.devices import device_input
from dra_core.cel.errors import CompileError
from dra_core.cel.program import compile_selector
from dra_core.model.devices import Device

DEVICE = device_input("a.io", Device("d"))
NEW = Environment((1, 38), stored=False)

ESTIMATES = """
7 type(device.attributes["a"].b) == string
8 url("https://a.io/b").getEscapedPath().matches("b+")
4 dyn(device).driver == "a"
32 {"device": 1}.device == 1
31 has((true ? {"a": 1} : {"b": 2}).a)
3 has((true ? device.attributes["a"] : device.attributes["b"]).a)
31 has((true ? device.attributes["a"] : true ? {} : {}).a)
12 [][0] == 42u
27 ([] + ["a"]).all(x, x.contains("b"))
17 [?optional.none(), "a"].all(x, x.contains("b"))
17 [?optional.of("a")].all(x, x.contains("b"))
12 cel.bind(x, "a", x).contains("b")
unlimited cel.bind(x, "a", cel.bind(x, string(1), x).contains("b"))
12688 cel.bind(m, device.attributes["a"], m.b.exists(x, m.exists(k, k == "y")))
unlimited optional.of(optional.of(1)) == optional.of(optional.of(1))
unlimited dyn([1]).all(i, x, i == i)
unlimited [[1]].flatten(-1).size() == 1
"""


@pytest.mark.parametrize("line", ESTIMATES.strip().splitlines())
def test_the_estimate(line):
    cost, expression = line.split(" ", 1)
    estimate = compile_selector(expression, NEW).max_cost
    if cost == "unlimited":  # some fraction of 2^64
        assert estimate > 2**53
    else:
        assert estimate == int(cost)


@pytest.mark.parametrize("expression", ["type([]) == int", "type({}) == list"])
def test_the_type_of_an_empty_literal_is_compared_only_with_its_kind(expression):
    compile_selector(expression)
    compile_selector("type([]) == list && type([1]) == int", NEW)
    with pytest.raises(CompileError, match="no matching overload"):
        compile_selector(expression, NEW)


def test_includes_no_longer_needs_the_feature_gate():
    compile_selector("[1].includes(1)", Environment((1, 38), stored=False, list_attributes=False))
    with pytest.raises(CompileError, match="undeclared reference"):
        compile_selector("[1].includes(1)", Environment(stored=False, list_attributes=False))


def test_only_stored_expressions_have_is_mask():
    expression = 'cidr("10.0.0.0/8").isMask() && !cidr("10.0.0.1/8").isMask()'
    assert compile_selector(expression, Environment((1, 38))).matches(DEVICE)
    for environment in (NEW, Environment()):
        with pytest.raises(CompileError, match="undeclared reference"):
            compile_selector(expression, environment)
