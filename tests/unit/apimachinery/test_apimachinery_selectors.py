"""Label and field selectors."""

import pytest

from sextant._shared.kube.apimachinery.fields import FieldSelectorError, parse_field_selector
from sextant._shared.kube.apimachinery.labels import (
    EVERYTHING,
    SelectorError,
    parse_selector,
    selector_from_label_selector,
    selector_from_set,
)


@pytest.mark.parametrize(
    ("text", "labels", "expected"),
    [
        ("", {}, True),
        ("a=b", {"a": "b"}, True),
        ("a==b", {"a": "c"}, False),
        ("a=", {"a": ""}, True),
        ("a=", {}, False),
        ("a!=b", {}, True),
        ("a!=b", {"a": "b"}, False),
        ("a in (b,c)", {"a": "c"}, True),
        ("a notin (b,c)", {}, True),
        ("a notin (b,c)", {"a": "b"}, False),
        ("a", {"a": "x"}, True),
        ("!a", {"a": "x"}, False),
        ("!a", {}, True),
        ("a>3", {"a": "10"}, True),
        ("a<3", {"a": "10"}, False),
        ("a>3", {"a": "x"}, False),
        ("a=b,c in (d),!e", {"a": "b", "c": "d"}, True),
        ("in in (in)", {"in": "in"}, True),
        ("example.com/x = y", {"example.com/x": "y"}, True),
    ],
)
def test_label_selectors_match(text, labels, expected):
    assert parse_selector(text).matches(labels) is expected


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("a=b=c", "found '=', expected: ',' or 'end of string'"),
        ("a,,b", "found ',', expected: identifier after ','"),
        ("a,", "found '', expected: identifier after ','"),
        ("=b", "found '=', expected: !, identifier, or 'end of string'"),
        ("a in b", "unable to parse requirement: found 'b' expected: '('"),
        ("a in (b", "expected: ',' or ')'"),
        ("a in (b c)", "found 'c', expected: ',' or ')'"),
        ("!a=b", "found '=', expected: ',' or 'end of string'"),
        ("a b", "expected: in, notin, =, ==, !=, gt, lt"),
        ("a>x", "the value must be an integer"),
        ("a=-b", "a valid label must be an empty string or consist of"),
        ("-a", "name part must consist of alphanumeric characters"),
    ],
)
def test_what_is_no_label_selector_is_refused_with_upstreams_text(text, message):
    with pytest.raises(SelectorError) as caught:
        parse_selector(text)
    assert message in str(caught.value)


def test_label_selectors_print_sorted_by_key():
    assert str(parse_selector("z=1, a notin (y,x), !b, c>2")) == "a notin (x,y),!b,c>2,z=1"
    assert str(selector_from_set({"b": "2", "a": "1"})) == "a=1,b=2"


def test_selectors_of_specs_match_nothing_when_absent_and_everything_when_empty():
    assert not selector_from_label_selector(None).matches({})
    assert not selector_from_label_selector(None).empty
    assert selector_from_label_selector({}).matches({"a": "b"})
    assert selector_from_label_selector({}) == EVERYTHING
    selector = selector_from_label_selector(
        {
            "matchLabels": {"a": "b"},
            "matchExpressions": [
                {"key": "c", "operator": "In", "values": ["d", "e"]},
                {"key": "f", "operator": "DoesNotExist"},
            ],
        }
    )
    assert str(selector) == "a=b,c in (d,e),!f"
    assert selector.matches({"a": "b", "c": "e"})


def test_selectors_of_specs_refuse_unknown_operators():
    with pytest.raises(SelectorError, match='"Near" is not a valid label selector operator'):
        selector_from_label_selector({"matchExpressions": [{"key": "a", "operator": "Near"}]})


def test_field_selectors_match_and_name_their_fields():
    selector = parse_field_selector("metadata.name=x,status.phase!=Running")
    assert selector.keys() == {"metadata.name", "status.phase"}
    assert selector.matches({"metadata.name": "x", "status.phase": "Failed"})
    assert not selector.matches({"metadata.name": "x", "status.phase": "Running"})
    assert selector.exact("metadata.name") == "x"
    assert selector.exact("status.phase") is None
    assert parse_field_selector("a=").matches({})


def test_field_selector_values_are_escaped():
    selector = parse_field_selector(r"a=b\,c\=d\\e")
    assert selector.requirements[0].value == "b,c=d\\e"
    assert parse_field_selector(str(selector)) == selector


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("abc", "invalid selector: 'abc'; can't understand 'abc'"),
        ("a=b=c", "unescaped character in value: 61"),
        (r"a=\x", r"invalid escape sequence: \x"),
        ("a=b\\", "invalid escape sequence: \\"),
    ],
)
def test_what_is_no_field_selector_is_refused(text, message):
    with pytest.raises(FieldSelectorError) as caught:
        parse_field_selector(text)
    assert message in str(caught.value)
