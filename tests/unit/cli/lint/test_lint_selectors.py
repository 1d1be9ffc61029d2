"""Warnings about selectors that fail on devices or match none of them, with hints."""

from __future__ import annotations

import itertools
from collections.abc import Mapping
from typing import Any

import pytest

from dra_cli.lint import device_selectors as selector_lint
from dra_cli.lint.objects import LintWarning
from dra_core import wire
from dra_core.cel.evaluate.limits import Deadline
from dra_testing.objects import builders

DRIVER = "gpu.example.com"
OWN = f'device.attributes["{DRIVER}"]'
JSON = dict[str, Any]


def device(name: str, capacity: Mapping[str, str] | None = None, **attributes: object) -> JSON:
    kinds = {str: "string", int: "int", bool: "bool", list: "strings"}
    named = {
        key.replace("__", "/").replace("_", "."): {kinds[type(value)]: value}
        for key, value in attributes.items()
    }
    amounts = {key: {"value": value} for key, value in (capacity or {}).items()}
    return {"name": name, "attributes": named, "capacity": amounts}


def slice_(*devices: JSON, driver: str = DRIVER, pool: str = "p") -> JSON:
    return builders.resource_slice(
        "n1", *devices, driver=driver, name=f"{pool}.{driver}", pool=pool
    )


def class_(*expressions: str, name: str = "gpu") -> JSON:
    return builders.class_selecting(name, *expressions)


def claim(*expressions: str, of: str = "gpu", template: bool = False) -> JSON:
    request = builders.request("r", of, selectors=builders.selectors(*expressions))
    if template:
        return builders.template("c", request)
    return builders.claim("c", request)


def read(*objects: JSON) -> list[Any]:
    """Adds a class that selects all devices, unless there is a class."""
    has_class = any(item["kind"] == "DeviceClass" for item in objects)
    return [wire.read(o) for o in (*objects, *[class_()] * (not has_class))]


def warned(*objects: JSON) -> list[LintWarning]:
    return list(selector_lint.warnings(read(*objects)))


def codes(*objects: JSON) -> list[tuple[str, str]]:
    return [(w.code, w.subject) for w in warned(*objects)]


def message(*objects: JSON) -> str:
    (one,) = warned(*objects)
    return one.message


AB = slice_(device("a", model="A100"), device("b"))


class TestErrors:
    def test_the_warning_has_the_device_the_error_and_the_fix(self) -> None:
        (one,) = warned(AB, claim(f'{OWN}.model == "x"'))
        assert one.code == "selector-error"
        assert one.subject == "ResourceClaim c"
        assert one.field == "spec.devices.requests[0].exactly.selectors[0].cel.expression"
        assert "fails on 1 of 2 devices, on gpu.example.com/p/b" in one.message
        assert "'no such key: model'" in one.message
        assert "does not allocate the claim" in one.message
        assert "has(…)" in one.message
        assert one.message.endswith(f"1 of 2 devices have {OWN}.model")

    @pytest.mark.parametrize(
        "expression",
        [
            f'has({OWN}.model) && {OWN}.model == "A100"',
            f'"model" in {OWN} && {OWN}.model == "A100"',
            f'{OWN}.?model.orValue("") == "A100"',
            f'{OWN}[?"model"].orValue("") == "A100"',
        ],
    )
    def test_a_guarded_selector_does_not_match(self, expression: str) -> None:
        assert warned(AB, claim(expression)) == []

    def test_a_selector_without_a_guard_fails_on_other_drivers(self) -> None:
        nic = slice_(device("eth0", speed=100), driver="nic.example.com", pool="q")
        gpu = slice_(device("a", model="A100"))
        text = message(gpu, nic, claim(f'{OWN}.model == "A100"'))
        assert "fails on 1 of 2 devices, on nic.example.com/q/eth0" in text
        assert f"1 of 2 devices have {OWN}.model" in text
        assert (
            warned(gpu, nic, claim(f'device.driver == "{DRIVER}" && {OWN}.model == "A100"')) == []
        )

    @pytest.mark.parametrize(
        ("expression", "error"),
        [
            (f'{OWN}.model == "A100" && 1 / {OWN}.n == 1', "division by zero"),
            (f"{OWN}.model", "could not be converted to bool"),
            (f"{OWN}.tags[5] == 'x'", "index out of bounds"),
            (f"{OWN}.model > 5", "no such overload"),
        ],
    )
    def test_other_errors(self, expression: str, error: str) -> None:
        found = slice_(device("a", model="A100", n=0, tags=["x"]))
        assert error in message(found, claim(expression))

    def test_a_broken_version_fails_for_every_selector(self) -> None:
        broken = slice_({"name": "a", "attributes": {"v": {"version": "nope"}}})
        assert "attribute v" in message(broken, claim("true"))


class TestNothing:
    def test_a_misspelt_key(self) -> None:
        text = message(AB, claim(f'has({OWN}.modle) && {OWN}.modle == "A100"'))
        assert text == (
            f"matches 0 of 2 devices; 0 of 2 devices have {OWN}.modle, did you mean 'model'?"
        )

    def test_the_nearest_of_several_keys(self) -> None:
        devices = slice_(device("a", model="A100", modem="x", vendor="y"))
        text = message(devices, claim(f"has({OWN}.modell)"))
        assert text.endswith("did you mean 'model'?")

    def test_a_misspelt_domain(self) -> None:
        wrong = 'device.attributes["gpu.exmaple.com"]'
        text = message(AB, claim(f'has({wrong}.model) && {wrong}.model == "A100"'))
        assert f"0 of 2 devices have {wrong}.model, did you mean the domain '{DRIVER}'?" in text

    def test_there_is_no_similar_name(self) -> None:
        text = message(AB, claim(f"has({OWN}.bandwidth)"))
        assert text.endswith(f"0 of 2 devices have {OWN}.bandwidth")

    def test_a_value_that_no_device_has(self) -> None:
        text = message(slice_(device("a", model="A100")), claim(f'{OWN}.model == "H100"'))
        assert text == "matches 0 of 1 device"

    def test_a_capacity(self) -> None:
        found = slice_(device("a", capacity={"memory": "40Gi"}))
        big = f'device.capacity["{DRIVER}"].memory.compareTo(quantity("80Gi")) >= 0'
        assert "matches 0 of 1 device" in message(found, claim(big))
        wrong = big.replace("memory", "memori")
        text = message(found, claim(f'"memori" in device.capacity["{DRIVER}"] && {wrong}'))
        assert "0 of 1 device has device.capacity" in text
        assert "did you mean 'memory'?" in text

    def test_hints_do_not_mix_attributes_and_capacity(self) -> None:
        found = slice_(device("a", capacity={"memory": "1"}, model="x"))
        text = message(found, claim(f"has({OWN}.memory)"))
        assert f"0 of 1 device has {OWN}.memory" in text
        assert "did you mean" not in text

    def test_a_match_gives_no_warning(self) -> None:
        assert warned(AB, claim("true"), class_(f'device.driver == "{DRIVER}"')) == []


class TestClasses:
    def test_the_selectors_of_the_class_come_first(self) -> None:
        """A class that selects its driver keeps devices of others from the request."""
        nic = slice_(device("eth0"), driver="nic.example.com", pool="q")
        gpu = slice_(device("a", model="A100"))
        own = claim(f'{OWN}.model == "A100"')
        guarding = class_(f'device.driver == "{DRIVER}"')
        assert warned(gpu, nic, guarding, own) == []
        assert codes(gpu, nic, class_("true"), own) == [("selector-error", "ResourceClaim c")]

    def test_an_error_of_the_class_is_reported_once(self) -> None:
        bad = class_(f'{OWN}.model == "A100"')
        assert codes(AB, bad, claim("true")) == [("selector-error", "DeviceClass gpu")]

    def test_a_class_is_evaluated_for_devices_of_every_driver(self) -> None:
        nic = slice_(device("eth0"), driver="nic.example.com", pool="q")
        text = message(slice_(device("a", x=1)), nic, class_(f"{OWN}.x == 1"))
        assert "on nic.example.com/q/eth0" in text

    def test_selectors_of_an_object_are_evaluated_in_order(self) -> None:
        first, second = f'"model" in {OWN}', f'{OWN}.model == "A100"'
        assert warned(AB, claim(first, second)) == []
        assert codes(AB, claim(second, first)) == [("selector-error", "ResourceClaim c")]

    def test_selectors_after_one_of_an_unknown_kind_are_not_evaluated(self) -> None:
        """It may select none of the devices that a later selector would fail on."""
        later = claim(f'{OWN}.model == "x"')
        assert codes(AB, class_(), later) == [("selector-error", "ResourceClaim c")]
        unknown = class_()
        unknown["spec"]["selectors"] = [{"later": {"driver": "other.example.com"}}]
        assert codes(AB, unknown, later) == []
        later["spec"]["devices"]["requests"][0]["exactly"]["selectors"].insert(0, {"later": {}})
        assert codes(AB, class_(), later) == []

    def test_a_selector_that_no_device_reaches_has_no_warning(self) -> None:
        def places(*expressions: str) -> list[str]:
            return [
                w.field.removesuffix(".cel.expression")[-12:]
                for w in warned(AB, claim(*expressions))
            ]

        assert places("false", f'{OWN}.nope == "x"') == ["selectors[0]"]
        assert places("true", f'{OWN}.nope == "x"') == ["selectors[1]"]

    def test_a_request_of_an_unknown_class(self) -> None:
        other = class_(name="other")
        assert codes(AB, other, claim(f'{OWN}.model == "x"')) == [], "it may leave out device b"
        for_all = claim(f'{OWN}.modle == "x"')
        assert codes(AB, other, for_all) == [("selector-error", "ResourceClaim c")]


class TestWhere:
    def test_templates(self) -> None:
        (one,) = warned(AB, claim("false", template=True))
        assert one.subject == "ResourceClaimTemplate c"
        assert one.field == "spec.spec.devices.requests[0].exactly.selectors[0].cel.expression"

    def test_subrequests(self) -> None:
        data = claim()
        sub = {"name": "s", "deviceClassName": "gpu", "selectors": builders.selectors("false")}
        data["spec"]["devices"]["requests"] = [{"name": "r", "firstAvailable": [sub, sub]}]
        fields = [w.field for w in warned(AB, data)]
        place = "spec.devices.requests[0].firstAvailable[{}].selectors[0].cel.expression"
        assert fields == [place.format(0), place.format(1)]

    def test_without_devices_there_are_no_warnings(self) -> None:
        bad = claim(f"{OWN}.nope == 1"), class_("false")
        assert warned(*bad) == []
        assert warned(slice_(), *bad) == []
        assert len(warned(AB, *bad)) == 1, "of the class only: no device reaches the claim"

    def test_devices_of_several_slices_and_drivers_are_counted_together(self) -> None:
        slices = [
            slice_(device("a", model="x"), pool="p"),
            slice_(device("a", model="y"), device("b", model="z"), pool="q"),
            slice_(device("a"), driver="nic.example.com", pool="r"),
        ]
        text = message(*slices, claim(f'{OWN}.model == "z"'))
        assert "fails on 1 of 4 devices, on nic.example.com/r/a" in text
        assert f"3 of 4 devices have {OWN}.model" in text
        text = message(*slices, claim(f"has({OWN}.nope)"))
        assert "matches 0 of 4 devices" in text

    def test_invalid_expressions_have_no_warning(self) -> None:
        ten = "[1,2,3,4,5,6,7,8,9,10]"
        over = f"{ten}.all(a, {ten}.all(b, {ten}.all(c, {ten}.all(d, {ten}.all(e, {ten}.all(f, "
        assert warned(AB, claim("nonsense(", over + "false))))))", "")) == []
        assert len(warned(AB, claim("nonsense(", "false"))) == 1

    def test_the_order_of_objects_does_not_matter(self) -> None:
        nic = slice_(device("eth0"), driver="nic.example.com", pool="q")
        objects = [AB, nic, class_(f'device.driver == "{DRIVER}"'), claim(f"has({OWN}.nope)")]
        found = {tuple(codes(*order)) for order in itertools.permutations(objects)}
        assert len(found) == 1


class TestTime:
    def test_selectors_that_exceed_the_time_limit(self) -> None:
        now = itertools.count()
        objects = [
            wire.read(o) for o in (AB, claim("false"), claim(f"{OWN}.model == 'x'"), class_())
        ]
        found = list(selector_lint.warnings(objects, lambda: Deadline(lambda: next(now), 0.5)))
        assert [w.code for w in found] == ["selector-timeout", "selector-timeout"]
        assert found[0].message == "evaluated for 1 of 2 devices only: time limit exceeded"
        assert found[1].message == "evaluated for 0 of 2 devices only: time limit exceeded"

    def test_a_timeout_is_not_an_error_of_the_selector(self) -> None:
        times = iter([0.0, 9.0, 9.0, 9.0])
        objects = [wire.read(o) for o in (AB, claim("lists.range(200).all(x, x >= 0)"), class_())]
        found = list(selector_lint.warnings(objects, lambda: Deadline(lambda: next(times), 1.0)))
        assert [w.code for w in found] == ["selector-timeout"]

    def test_an_error_is_reported_even_after_a_timeout(self) -> None:
        times = iter([0.0, 9.0])
        objects = [wire.read(o) for o in (slice_(device("b"), device("c")), claim(f"{OWN}.x == 1"))]
        found = list(selector_lint.warnings(objects, lambda: Deadline(lambda: next(times), 1.0)))
        assert [w.code for w in found] == ["selector-error"]
