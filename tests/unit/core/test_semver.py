"""Semantic versions. The comparison with Go is in contract/core/test_values.py."""

from __future__ import annotations

import itertools

import pytest

from dra_core.errors import InvalidValue, InvalidVersion
from dra_core.model.devices import Version
from dra_core.semver import SemVer, has_syntax
from dra_core.validation.devices import version_value
from dra_core.validation.problems import Path
from dra_testing.programs import work


@pytest.mark.parametrize(
    "text",
    ["0.0.0", "1.2.3", "1.2.3-rc.1+build.005", "1.2.3--", "1.2.3-0a.00b", f"{2**64 - 1}.0.0"],
)
def test_a_version_is_written_as_it_was_read(text: str) -> None:
    assert str(SemVer.parse(text)) == text
    assert has_syntax(text)
    assert Version.of(text) == Version(text)


@pytest.mark.parametrize(
    ("reported", "converted"),
    [
        ("535.104.05", "535.104.5"),
        ("12.8", "12.8.0"),
        ("7", "7.0.0"),
        ("00.000.010", "0.0.10"),
        ("6.1.4.300", "6.1.4+300"),
        ("96.00.74.00.01", "96.0.74+0.1"),
        (" v1.02\n", "1.2.0"),
        ("V2.1", "2.1.0"),
        ("24.04-0.06.6", "24.4.0-0.6.6"),
        ("1.02.3.4-rc1+abc", "1.2.3-rc1+4.abc"),
    ],
)
def test_a_version_from_hardware_is_converted_only_on_request(reported, converted):
    assert Version.of(reported) == Version(converted)
    assert has_syntax(converted)
    assert Version(reported).text == reported


@pytest.mark.parametrize(
    "text", ["", "N/A", "vendor", "1..2", "1.2.", "-1", "96.00.5E.00.01", "1.02-a_b", "\u0661.2"]
)
def test_text_that_is_no_version_is_kept_for_the_validation_to_quote(text):
    assert Version.of(text).text == text
    assert not has_syntax(text)


@pytest.mark.parametrize("reported", [b"535.104.05", b"535.104.05\0\xff"])
def test_a_version_from_a_c_library_is_decoded(reported):
    assert Version.of(reported) == Version("535.104.5")


@pytest.mark.parametrize("value", [None, 12.10, 12080])
def test_a_value_that_is_no_text_is_left_to_the_validation_of_its_device(value):
    assert Version.of(value) == Version(value)


def test_the_parts() -> None:
    version = SemVer.parse("1.2.3-rc.10+b.01")
    assert version.pre == ("rc", 10)
    assert version.build == ("b", "01")
    assert (version.major, version.minor, version.patch) == (1, 2, 3)


@pytest.mark.parametrize(
    "text",
    [
        *["", "1", "1.2", "1.2.3.4", "v1.2.3", "01.2.3", "1.2.03", "1.2.3-", "1.2.3+", "1.2.3-01"],
        *["1.2.3-a..b", "1.2.3+a+b", " 1.2.3", "1.2.3\n", "1.\u0663.3", "1.2.3-\u00e9", "-1.0.0"],
    ],
)
def test_invalid_versions_are_refused_with_the_correct_form(text: str) -> None:
    assert not has_syntax(text)
    with pytest.raises(InvalidVersion, match=r"write MAJOR\.MINOR\.PATCH"):
        SemVer.parse(text)


@pytest.mark.parametrize(
    "text",
    [f"{2**64}.0.0", "0.0." + "9" * 5000, f"1.0.0-{2**64}"],
    ids=["major", "patch of 5000 digits", "pre"],
)
def test_a_number_beyond_64_bits_has_the_syntax_but_cannot_be_used(text: str) -> None:
    assert has_syntax(text)
    with pytest.raises(InvalidVersion, match="larger than 18446744073709551615") as caught:
        SemVer.parse(text)
    assert isinstance(caught.value, InvalidValue)
    assert len(str(caught.value)) < 200


def test_precedence_is_that_of_the_standard() -> None:
    texts = """0.9.9 1.0.0-0 1.0.0-2 1.0.0-11 1.0.0-A 1.0.0-alpha 1.0.0-alpha.1 1.0.0-alpha.beta
               1.0.0-beta 1.0.0-beta.2 1.0.0-beta.11 1.0.0-rc.1 1.0.0 1.0.1-a 1.0.1 1.1.0 2.0.0"""
    versions = [SemVer.parse(text) for text in texts.split()]
    for left, right in itertools.pairwise(versions):
        assert left < right
        assert (left.compare(right), right.compare(left)) == (-1, 1)
    versions.reverse()
    assert list(map(str, sorted(versions))) == texts.split()


def test_build_metadata_does_not_count() -> None:
    one, other = SemVer.parse("1.0.0+a"), SemVer.parse("1.0.0+b")
    assert one == other
    assert one.compare(other) == 0
    assert len({one, other}) == 1
    assert one != "1.0.0+a"  # type: ignore[comparison-overlap]


@pytest.mark.parametrize("part", ["1", "a", "a."], ids=["digits", "letters", "parts"])
def test_long_invalid_text_is_refused_in_linear_time(part: str) -> None:
    def refuse(parts):
        with pytest.raises(InvalidVersion):
            SemVer.parse("1.0.0-" + part * parts + "!")

    # The text is 200 times as long, so quadratic work would be 40,000 times as much.
    assert work.cpu_ratio(lambda: refuse(6_000), lambda: refuse(30)) < 2_000


def test_the_validation_names_leading_zeros():
    (problem,) = version_value("535.104.05", Path("version"))
    assert "without leading zeros" in str(problem)
