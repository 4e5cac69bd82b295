"""The two forms of a tensor agree, and all else is refused by name."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sextant._cluster.addons.inference.errors import InferenceError
from sextant._cluster.addons.inference.tensors import DTYPES, TensorType, from_raw, from_values, to_raw

SHAPES = st.lists(st.integers(-1, 3) | st.integers(), max_size=3).map(tuple)
TYPES = st.builds(TensorType, st.just("x"), st.sampled_from([*DTYPES, "fp32"]), SHAPES)
VALUES = st.lists(
    st.recursive(st.none() | st.booleans() | st.integers() | st.floats() | st.text(), st.lists, max_leaves=3),
    max_size=4,
)


@pytest.mark.slow
@settings(derandomize=True, max_examples=300, deadline=None)
@given(TYPES, VALUES | st.binary(max_size=12))
def test_any_input_is_refused_or_survives_both_forms(declared, data):
    try:
        tensor = (from_raw if isinstance(data, bytes) else from_values)(declared, data)
    except InferenceError as error:
        assert str(error).startswith("input 'x': ")  # noqa: PT017
        return
    assert TensorType.of("x", tensor) == declared
    np.testing.assert_array_equal(from_raw(declared, to_raw(tensor)), tensor)
    np.testing.assert_array_equal(from_values(declared, tensor.ravel().tolist()), tensor)


@pytest.mark.parametrize(
    ("datatype", "value"),
    [
        ("UINT8", 256),
        ("UINT64", -1),
        ("INT32", 1.5),
        ("FP32", "1"),
        ("FP32", None),
        ("FP16", 1e6),
        ("BOOL", 2),
        ("BYTES", b"\xff"),
    ],
)
def test_a_value_is_never_bent_to_fit(datatype, value):
    with pytest.raises(InferenceError, match=f"is no {datatype}"):
        from_values(TensorType("x", datatype, (1,)), [value])


def test_texts_have_their_length_in_bytes_before_them():
    assert to_raw(np.array(["é", ""], object)) == b"\2\0\0\0\xc3\xa9\0\0\0\0"
