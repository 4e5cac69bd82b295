import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.foundation.formats import yamlio

pytestmark = pytest.mark.slow

TRAPS = [
    "yes",
    "0644",
    "1e3",
    "12:30",
    "2020-01-01",
    "<<",
    "=",
    "~",
    ".nan",
    "-.inf",
    "0x1f",
    "1_0",
    "- a",
    "#c",
    "a: b",
]
# what YAML allows in a stream; surrogates and most control characters have no plain form and are escaped
texts = st.one_of(st.sampled_from(TRAPS), st.text(st.characters(exclude_categories=["Cs"]), max_size=30))
documents = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**63), 2**64 - 1) | texts,
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(texts, inner, max_size=4),
    max_leaves=20,
)


@given(documents)
def test_what_is_dumped_is_read_back(document):
    assert yamlio.load(yamlio.dump(document)) == document


@given(st.floats(allow_nan=False, allow_infinity=False))
def test_floats_keep_their_value(number):
    assert yamlio.load(yamlio.dump({"n": number})) == {"n": number}
