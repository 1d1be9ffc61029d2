"""The command line, the operator and the sandbox read and write label selectors alike."""

import pytest

from dra_core.wire import label_selectors

LABELS = {"app": "a", "example.com/tier": "", "gpus": "8"}
MATCHES = {
    "": True,
    "app=a": True,
    "app == b": False,
    "app!=a": False,
    "other!=a": True,
    "app in (b, a)": True,
    "app notin(b,a)": False,
    "other notin (a)": True,
    "example.com/tier=": True,
    "example.com/tier": True,
    "other": False,
    "!app": False,
    "! other": True,
    "app in (a,b),!other": True,
    "app=a,other": False,
    "gpus>7": True,
    "gpus > 8": False,
    "gpus<10,app=a": True,
    "gpus<8": False,
    "app>1": False,
    "other<1": False,
}


@pytest.mark.parametrize(("text", "expected"), MATCHES.items())
def test_a_selector_matches_as_typed_and_as_formatted(text, expected):
    selector = label_selectors.parse(text)
    assert label_selectors.selects(selector, LABELS) is expected
    formatted = label_selectors.parse(label_selectors.text(selector))
    assert label_selectors.selects(formatted, LABELS) is expected


@pytest.mark.parametrize(
    "text", ["a=b=c", "a,", "a,,b", "=b", "a in b", "a in (b", "!a=b", "a>", "a>b", "a>=1", "a>-1"]
)
def test_malformed_text_is_refused(text):
    with pytest.raises(ValueError, match="is not a label selector"):
        label_selectors.parse(text)


@pytest.mark.parametrize(
    ("label", "expected"), [("08", True), ("535_104", False), (str(2**63), False)]
)
def test_only_a_decimal_number_of_64_bits_is_compared(label, expected):
    assert label_selectors.holds("version", "Gt", ["7"], {"version": label}) is expected


def test_an_empty_selector_matches_everything_and_a_missing_one_nothing():
    assert label_selectors.selects({}, LABELS)
    assert not label_selectors.selects(None, LABELS)


def test_labels_and_expressions_must_both_match():
    absent = {"key": "old", "operator": "DoesNotExist", "values": None}
    selector = {"matchLabels": {"app": "a"}, "matchExpressions": [absent]}
    assert label_selectors.text(selector) == "!old,app=a"
    assert label_selectors.selects(selector, LABELS)
    assert not label_selectors.selects(selector, {"app": "b"})
    assert not label_selectors.selects(selector, {"app": "a", "old": "1"})
