import orjson
import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.foundation.formats.jsonio import JSONError, loads_strict


def test_plain_documents_have_no_duplicates():
    assert loads_strict(b'{"a": {"b": [1, {"c": ":"}]}, "x:y": "a\\":b"}') == (
        {"a": {"b": [1, {"c": ":"}]}, "x:y": 'a":b'},
        [],
    )


def test_duplicates_are_told_by_path_and_the_last_value_counts():
    data = (
        b'{"spec": {"replicas": 1, "c": [{"n": 1}, {"n": 1, "n": 2, "n": 3}], "replicas": 2}, "spec": {"z": 1, "z": 2}}'
    )
    value, duplicates = loads_strict(data)
    assert value == {"spec": {"z": 2}}
    assert duplicates == ["spec", "spec.c[1].n", "spec.replicas", "spec.z"]


def test_equal_keys_written_differently_are_duplicates():
    assert loads_strict(b'{"a": 1, "\\u0061": 2}') == ({"a": 2}, ["a"])


@pytest.mark.parametrize("data", [b"", b"{", b'{"a" 1}', b"NaN", b'{"a": 1} x', b"\xff"])
def test_malformed_text_is_our_error(data):
    with pytest.raises(JSONError):
        loads_strict(data)


json_values = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**53), 2**53) | st.text(),
    lambda inner: st.lists(inner, max_size=5) | st.dictionaries(st.text(), inner, max_size=5),
)


@pytest.mark.slow
@given(json_values)
def test_every_document_comes_back_without_duplicates(value):
    assert loads_strict(orjson.dumps(value)) == (value, [])


def test_duplicate_keys_deep_down_are_all_found_or_an_error():
    """How deep the standard library's decoder goes depends on the version of Python."""
    try:
        outcome = len(loads_strict(b'{"b":1,"b":2,"a":' * 1000 + b"1" + b"}" * 1000)[1])
    except JSONError as error:
        outcome = str(error)
    assert outcome in (1000, "exceeded max depth")
