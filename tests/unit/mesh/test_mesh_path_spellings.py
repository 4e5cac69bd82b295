"""A path's expression reads percent-encoding as nginx does."""

import random
from urllib.parse import quote

import pytest

from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._systems.mesh.model.path_spellings import narrowed, widened

pytestmark = pytest.mark.slow

PIECES = [*"a@:/.*+?|{}", "[^/]", "[^@-]", "[]@]", r"\x40", r"\W", r"\Q@+\E", "(a|:)", "(?P<n>@)", "{1,2}", r"\pP"]


def test_no_spelling_escapes_a_widened_expression_and_plain_paths_keep_a_narrowed_one():
    rng = random.Random(1)
    matched = 0
    for _ in range(500):
        pattern = "".join(rng.choices(PIECES, k=rng.randint(1, 3)))
        try:
            original = Regex(pattern)
        except PatternError:
            continue
        wide = Regex(widened(pattern))
        narrow = Regex(narrowed(pattern))
        assert wide.group_names == narrow.group_names == original.group_names
        for _ in range(30):
            path = "".join(rng.choices("a@:/+]{é", k=rng.randint(1, 3)))
            spelling = "".join(rng.choice((character, quote(character, safe=""))) for character in path)
            assert narrow.fullmatch(path) == original.fullmatch(path), (pattern, path)
            if original.fullmatch(path):
                matched += 1
                assert wide.fullmatch(spelling), (pattern, spelling)
    assert matched > 200
