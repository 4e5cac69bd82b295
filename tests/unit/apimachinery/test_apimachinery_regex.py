"""RE2 patterns: what they mean, what is refused, and that none of them takes for ever."""

import random
import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.kube.apimachinery.schema import compile_schema
from sextant._shared.kube.apimachinery.schema.regex import PatternError, Regex, SearchLimitError


@pytest.mark.slow
@pytest.mark.parametrize(
    ("pattern", "matching", "failing"),
    [
        ("", ["", "a"], []),
        ("a|", ["", "b"], []),
        ("^a|b$", ["ax", "xb"], ["xa", "bx"]),
        ("^(?:a|bc)d?$", ["a", "bcd"], ["b", "bd"]),
        ("^a{2,3}$", ["aa", "aaa"], ["a", "aaaa"]),
        ("^a{2,}$", ["aa", "a" * 50], ["a"]),
        ("^a{0}b$", ["b"], ["ab"]),
        ("^a{,3}$", ["a{,3}"], ["aa"]),
        ("^(ab){0,2}?$", ["", "ab", "abab"], ["a", "ababab"]),
        ("^[]a]$", ["]", "a"], ["b"]),
        ("^[^]a]$", ["b", "\n"], ["]", "a"]),
        ("^[a-c-]$", ["b", "-"], ["d"]),
        (r"^[\]\-x]$", ["]", "-", "x"], ["\\"]),
        (r"^[\d[:upper:]]+$", ["A1"], ["a1"]),
        (r"^[[:^alpha:]]$", ["1"], ["a"]),
        (r"^\w+\W\s\S$", ["ab- x"], ["ab-x", "ab-\vx"]),
        ("^.$", ["a", "é", "\u2028"], ["\n", ""]),
        ("(?s)^.$", ["\n"], [""]),
        ("^a$", ["a"], ["a\n", "x\na"]),
        ("(?m)^a$", ["a\n", "x\na"], ["xa"]),
        (r"\Aa\z", ["a"], ["a\n"]),
        (r"\bcat\b", ["a cat", "cat"], ["cats", "concat"]),
        (r"a\Bb", ["ab"], ["a"]),
        (r"^\Qa.b\E+$", ["a.bb"], ["axb"]),
        (r"^\x41\x{1F600}\n\101\.$", ["A\U0001f600\nA."], ["A"]),
        (r"^\pL\p{Nd}\P{Lu}\p{^Lu}$", ["é٣aa"], ["1111", "aaaa", "a1Aa"]),
        (r"^(?P<x>a)(?<y>b)$", ["ab"], ["a"]),
        ("(?i)^[a-c]É$", ["Bé", "CÉ"], ["dé"]),
        ("(?i:a)b", ["Ab"], ["AB"]),
        ("(?i-i:a)b", ["ab"], ["Ab"]),
        ("^(a*)*$", ["", "aaa"], ["b"]),
        ("^(|a)+$", ["", "aa"], ["b"]),
        (r"^\(\{\}\[\]\)$", ["({}[])"], ["()"]),
        (r"^\p{Han}+\p{Latin}$", ["漢字é"], ["かなé"]),
        (r"^\p{Greek}+$", ["λόγος"], ["word"]),
        (r"^[\pL\pN]{1,1000}$", ["é" * 1000], ["é" * 1001]),
        (r"^[\pL\pN]*$", ["é" * 500_000], ["-"]),
        ("^}]$", ["}]"], ["}"]),
    ],
)
def test_meaning(pattern: str, matching: list[str], failing: list[str]):
    regex = Regex(pattern)
    assert [text for text in matching if not regex.search(text)] == []
    assert [text for text in failing if regex.search(text)] == []


@pytest.mark.parametrize(
    ("pattern", "text"),
    [
        ("*a", "missing argument to repetition operator: `*`"),
        ("a|*", "missing argument to repetition operator: `*`"),
        ("(+)", "missing argument to repetition operator: `+`"),
        ("a**", "invalid nested repetition operator: `**`"),
        ("a+{2}", "invalid nested repetition operator: `+{2}`"),
        ("a{1001}", "invalid repeat count: `{1001}`"),
        ("a{3,2}", "invalid repeat count: `{3,2}`"),
        ("(a{100}){100}", "invalid repeat count: `{100}`"),
        ("(a", "missing closing ): `(a`"),
        ("a)", "unexpected ): `a)`"),
        ("[a", "missing closing ]: `[a`"),
        ("[z-a]", "invalid character class range: `z-a`"),
        ("[[:nope:]]", "invalid character class range: `[:nope:]`"),
        (r"\p{Klingon}", r"invalid character class range: `\p{Klingon}`"),
        (r"(a)\1", r"invalid escape sequence: `\1`"),
        (r"\y", r"invalid escape sequence: `\y`"),
        ("a\\", "trailing backslash at end of expression"),
        ("(?=a)", "invalid or unsupported Perl syntax: `(?=`"),
        ("(?<!a)", "invalid or unsupported Perl syntax: `(?<`"),
        ("(?z)", "invalid or unsupported Perl syntax: `(?z`"),
        ("(?P<a-b>x)", "invalid named capture: `(?P<a-b>`"),
        (r"\pL{900}" * 10, "expression too large"),
        ("a" * 20_000, "expression too large"),
    ],
)
def test_refusals(pattern: str, text: str):
    with pytest.raises(PatternError) as caught:
        Regex(pattern)
    assert text in str(caught.value)


_ATOMS = st.sampled_from(["a", "b", ".", "[ab]", "[^a]", r"\w", r"\b", "^", "$", "x"])


def _larger(inner: st.SearchStrategy[str]) -> st.SearchStrategy[str]:
    repeated = st.tuples(inner, st.sampled_from(["*", "+", "?", "{2}", "{1,2}", "*?"])).map(
        lambda p: f"(?:{p[0]}){p[1]}"
    )
    return repeated | st.tuples(inner, inner).map("".join) | st.tuples(inner, inner).map(lambda p: f"({p[0]}|{p[1]})")


@pytest.mark.slow
@given(st.recursive(_ATOMS, _larger, max_leaves=8), st.text("abx\n ", max_size=8))
def test_it_finds_what_pythons_own_engine_finds(pattern: str, text: str):
    # Python's "$" also holds before a final newline, RE2's does not.
    assert Regex(pattern).search(text) == (re.search(pattern.replace("$", r"\Z"), text, re.ASCII) is not None)


@pytest.mark.parametrize(
    "pattern", ["^(a+)+$", "^(a|aa)+$", "(.*)*x", "^(([a-z])+.)+[A-Z]([a-z])+$", "(x+x+)+y", "(a{0,5}){0,5}c"]
)
def test_patterns_that_take_for_ever_elsewhere(pattern: str):
    """Thirty letters kept Python's engine, and with it the whole server, busy for half a minute."""
    regex = Regex(pattern)
    for text in ("a" * 50_000 + "!", "y" * 50_000, "a" * 50_000 + "\n" + "b" * 1000):
        assert regex.search(text) is False


@pytest.mark.long
def test_a_search_that_asks_for_too_much_says_so():
    regex = Regex("(a|b)*a" + "(a|b)" * 900 + "c")
    text = "".join(random.Random(1).choices("ab", k=2_000_000))
    with pytest.raises(SearchLimitError):
        regex.search(text)
    schema = compile_schema({"type": "string", "pattern": regex.pattern})
    assert "should match" in str(schema.validate(text)[0])


@pytest.mark.slow
def test_a_long_value_is_searched_where_that_is_quick():
    regex, lines = Regex(r"^(.{0,200}\n)*$"), "a line of a file\n" * 10_000
    assert regex.search(lines) is True
    assert regex.search(lines + "x" * 201 + "\n") is False


def test_the_escape_for_any_byte_is_refused_as_in_go():
    with pytest.raises(PatternError, match=re.escape(r"invalid escape sequence: `\C`")):
        Regex(r"a\C")
    assert Regex(r"^\\C\Q\C\E$").search(r"\C\C")
