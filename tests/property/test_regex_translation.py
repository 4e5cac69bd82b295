"""A pattern that is translated for ``re`` finds what RE2 finds, in linear time; so does the direct use of RE2."""

import random

import pytest
import re2

from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._shared.foundation.formats.regex_linear import translate
from tests.support.effort import scaled

ATOMS = (
    *"aaab  1é.-]}{,",
    *(r"\d", r"\s", r"\S", r"\w", r"\W", r"\D", r"\.", r"\x61", r"\t", r"\v", r"\n", r"\pL", r"\Qa*\E", "{,2}", "{01}"),
    *("[ab]", "[^a]", "[^ ]", "[]a]", "[^]a]", "[a-]", r"[\w-.]", r"[^\s\d]", "[+--]", "[[:alpha:]]", "[a-é]", "[[]"),
    *("^", "$", r"\b", r"\A", r"\z", "(?s)", "(?m)", "(?i)", "(?U)"),
)
QUANTIFIERS = (*[""] * 9, "*", "*", "+", "+", "?", "?", "*?", "+?", "??", "{2}", "{0}", "{1,2}", "{0,2}?", "{1,}")
LETTERS = "aaaab   1é.-]\v\t\rAK\u212a٣{,2}\n"


def some_pattern(chance, names, depth=0):
    def piece():
        if depth > 2 or chance.random() < 0.7:
            return chance.choice(ATOMS)
        name = next(names)
        opening = chance.choice((f"(?P<g{name}>", f"(?<g{name}>", f"(?P<g{name}>", "(", "(?:", "(?s:"))
        return f"{opening}{some_pattern(chance, names, depth + 1)})"

    branches = range(chance.choice((1, 1, 1, 2, 3)))
    return "|".join("".join(piece() + chance.choice(QUANTIFIERS) for _ in range(chance.randrange(4))) for _ in branches)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(scaled(2)))
def test_matches_are_those_of_re2s_own_wrapper(seed):
    chance, translated = random.Random(seed), 0
    for _ in range(700):
        pattern = chance.choice(("", "^")) + some_pattern(chance, iter(range(999))) + chance.choice(("", "", "$"))
        try:
            ours = Regex(pattern)
        except PatternError:
            continue
        theirs = re2.compile(pattern)
        translated += translate(pattern) is not None
        for _ in range(12):
            text = "".join(chance.choices(LETTERS[: chance.choice((5, 10, 99))], k=chance.randrange(7)))
            found, whole = theirs.search(text), theirs.fullmatch(text)
            assert ours.named_groups(text) == (found and found.groupdict()), (pattern, text)
            assert ours.search(text) == bool(found), (pattern, text)
            assert ours.groups(text) == (whole and (text, *whole.groups())), (pattern, text)
        assert list(ours.spans(text)) == [found.span() for found in theirs.finditer(text) if found[0]], (pattern, text)
    assert translated > 200


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(scaled(2)))
def test_a_replacer_equals_replace_all_which_uses_re2_alone(seed):
    chance, translated = random.Random(seed), 0
    for _ in range(700):
        pattern = chance.choice(("", "a", "(a)", r"\b[ab]")) + some_pattern(chance, iter(range(999)))
        template = chance.choice(("", "*", r"\1\\", "<$0>", "${1}x$2", "$g0$$$3", "$none"))
        try:
            regex = Regex(pattern)
        except PatternError:
            continue
        replace, translation = regex.replacer(template), translate(pattern, keeps_numbers=True)
        translated += translation is not None and translation.search_limit > 0 and not translation.can_be_empty
        for _ in range(12):
            text = "".join(chance.choices(LETTERS[: chance.choice((5, 10, 99))], k=chance.randrange(9)))
            expected = regex.replace_all(text, template) if list(regex.find_all(text)) else None
            assert replace(text) == expected, (pattern, template, text)
    assert translated > 50


@pytest.mark.parametrize("pattern", [r"\d+x", "a.*b", r"\s+$", r"[\w.]+@[\w.]+", "a[^b]*b"])
def test_a_pattern_that_can_fail_late_is_not_tried_at_every_position(pattern):
    assert translate(pattern).search_limit == 0


@pytest.mark.parametrize(
    "pattern",
    [
        r'^(?P<ip>\S+) \S+ (?P<user>\S+) \[(?P<time>[^\]]+)\] "(?P<request>[^"]*)" (?P<status>\d+) (-|\d+)$',
        r"^(?P<time>\d{4}-\d{2}-\d{2} \d{2}:\d{2}:\d{2})\s+(?P<level>INFO|WARN|ERROR)\s+(?P<message>.*)$",
        r"^(?P<time>[^ Z]+) (?P<stream>stdout|stderr) (?P<logtag>[^ ]*) ?(?P<log>.*)$",
        r"(?P<ip>(?:\d{1,3}\.){3}\d{1,3}) (?P<name>.*?) - (?P<message>.+)$",
    ],
)
def test_usual_patterns_for_logs_are_translated(pattern):
    assert translate(pattern) is not None


@pytest.mark.parametrize(
    "pattern",
    [
        "^(a+)+$",
        "^a*a*b",
        "^(.*) (.*) x$",
        r"^\s*(.*?)\s*$",
        "^a*b?a*$",
        r"^a*\ba*$",
        "^a*(?:|b)a*$",
        "^.*?a+$",
        "^a{0,999}a{0,999}b",
        "^" + "a?" * 30 + "a" * 30,
        "^" + "(?:a|a)" * 30 + "b",
        "^" + "(?:|)" * 30 + "$",
        "^" + "(?:|)" * 30 + r"\n",
        "^((((a{5}){5}){5}){5})(((b|c|d|e){10}){10}){10}",
    ],
)
def test_a_pattern_that_could_backtrack_for_long_is_left_to_re2(pattern):
    assert translate(pattern) is None
