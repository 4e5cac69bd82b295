"""Patterns mean what they mean in Go; the right values are what Go 1.26's ``regexp`` gives."""

import pytest

from sextant._shared.foundation.formats.regex import PatternError, Regex


@pytest.mark.parametrize(
    ("pattern", "text", "template", "result"),
    [
        ("(.*):(.*)", "host:9100", "$1", "host"),
        ("(.*):(.*)", "host:9100", "${2}-$$", "9100-$"),
        ("(.*):(.*)", "host:9100", "$1x", ""),  # the longest name counts: there is no group "1x"
        ("(?P<a>.)(.)", "xy", "$a${b}$2", "xy"),
        ("(a)?b", "b", "[$1]", "[]"),
        ("a", "b", "x", None),
        ("a", "a", "$", "$"),
        ("a", "a", "${", "${"),
    ],
)
def test_expanding_is_gos(pattern: str, text: str, template: str, result: str | None) -> None:
    assert Regex(pattern).expand(text, template) == result


def test_replacing_all_is_gos() -> None:
    assert Regex("a(x*)b").replace_all("-ab-axxb-", "${1}W") == "-W-xxW-"
    assert Regex("x*").replace_all("baxd", "-") == "-b-a-d-"


def test_a_dot_takes_a_line_break_only_if_told() -> None:
    assert not Regex("a.b").fullmatch("a\nb")
    assert Regex("a.b", dot_takes_newline=True).fullmatch("a\nb")


@pytest.mark.parametrize("pattern", ["(?=a)", r"(a)\1", "a{1001}", "(", "a**"])
def test_what_re2_refuses_is_refused(pattern: str) -> None:
    with pytest.raises(PatternError, match="error parsing regexp"):
        Regex(pattern)


def test_no_pattern_backtracks() -> None:
    assert not Regex("(a*)*(a*)*b").fullmatch("a" * 20_000)


@pytest.mark.parametrize(
    ("pattern", "text", "other"),
    [(r"(?i)(?P<a>x)+(?<b>y)(z)", "éXXyz", "xy"), (r"(?P<a>x)+[(?P<a>]", "xP", "xy"), (r"(x)+\(?<a>", "x<a>", "x(")],
)
def test_a_search_does_not_depend_on_the_groups(pattern: str, text: str, other: str) -> None:
    assert Regex(pattern).search(text)
    assert not Regex(pattern).search(other)
