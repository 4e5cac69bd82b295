"""Flags within patterns: RE2 lets them begin anywhere and keeps them to the end of the group."""

import pytest

from sextant._shared.kube.apimachinery.schema.formats import compile_pattern


@pytest.mark.parametrize(
    ("pattern", "matching", "failing"),
    [
        (r"^(?i)(abort|warn)?$", ["ABORT", "warn", ""], ["warning"]),
        (r"(?i)^abc$", ["ABC", "abc"], ["abcd"]),
        (r"^a(?i)b|c$", ["aB", "xC"], ["AB"]),
        (r"^(a(?i)b)c$", ["aBc", "abc"], ["aBC", "Abc"]),
        (r"^(?i:a)b$", ["Ab"], ["AB"]),
        (r"^[(?i)]$", ["i", "("], ["I"]),
        (r"^a(?s).$", ["a\n"], ["b\n"]),
    ],
)
def test_inline_flags(pattern: str, matching: list[str], failing: list[str]):
    compiled = compile_pattern(pattern)
    assert [text for text in matching if not compiled.search(text)] == []
    assert [text for text in failing if compiled.search(text)] == []


def test_ungreedy_finds_the_same():
    assert compile_pattern("(?U)^a+$").search("aa")
    assert not compile_pattern("(?U)^a+$").search("ab")
