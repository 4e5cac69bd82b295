"""Tensor encoding in the Open Inference Protocol: as lists of values, or as raw little-endian bytes."""

import math
import struct
from collections.abc import Sequence
from itertools import chain
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from sextant._cluster.addons.inference.errors import InferenceError

Tensor = NDArray[Any]
MAX_RANK = 32
MAX_TEXTS = 1 << 20
DTYPES: dict[str, np.dtype[Any]] = {
    "BOOL": np.dtype("?"),
    **{f"UINT{size * 8}": np.dtype(f"<u{size}") for size in (1, 2, 4, 8)},
    **{f"INT{size * 8}": np.dtype(f"<i{size}") for size in (1, 2, 4, 8)},
    **{f"FP{size * 8}": np.dtype(f"<f{size}") for size in (2, 4, 8)},
    "BYTES": np.dtype(object),
}
DATATYPES = {dtype: name for name, dtype in DTYPES.items()}
_VALUE_TYPES: dict[str, set[type]] = {"b": {bool}, "u": {int}, "i": {int}, "f": {int, float}, "O": {str, bytes}}
_LENGTH = struct.Struct("<I")


class TensorType(NamedTuple):
    """A tensor's declared name, data type and shape. In a model, -1 is a dynamic dimension."""

    name: str
    datatype: str
    shape: tuple[int, ...]

    @classmethod
    def of(cls, name: str, tensor: Tensor) -> TensorType:
        return cls(name, DATATYPES.get(tensor.dtype, str(tensor.dtype)), tensor.shape)

    def refusal(self, cause: str) -> InferenceError:
        return InferenceError(f"input '{self.name[:200]}': {cause}")

    def layout(self) -> tuple[np.dtype[Any], int]:
        """Validate the datatype and shape, and return the NumPy dtype and the number of elements."""
        if self.datatype not in DTYPES:
            raise self.refusal(f"unknown datatype {self.datatype[:40]!r} (valid values: {', '.join(DTYPES)})")
        if len(self.shape) > MAX_RANK or min(self.shape, default=0) < 0 or math.prod(filter(None, self.shape)) >> 40:
            raise self.refusal(f"invalid shape {list(self.shape[:MAX_RANK])}")
        count = math.prod(self.shape)
        if self.datatype == "BYTES" and count > MAX_TEXTS:
            raise self.refusal(f"{count} texts, the limit is {MAX_TEXTS}")
        return DTYPES[self.datatype], count


def from_raw(declared: TensorType, data: bytes | memoryview) -> Tensor:
    dtype, count = declared.layout()
    if dtype.kind == "O":
        return from_values(declared, _texts(declared, data, count))
    if len(data) != count * dtype.itemsize:
        raise declared.refusal(f"shape {list(declared.shape)} takes {count * dtype.itemsize} bytes, got {len(data)}")
    flat: Tensor = np.frombuffer(data, np.uint8) != 0 if dtype.kind == "b" else np.frombuffer(data, dtype)
    return (flat if flat.flags.aligned else flat.copy()).reshape(declared.shape)


def _texts(declared: TensorType, data: bytes | memoryview, count: int) -> list[bytes]:
    texts: list[bytes] = []
    end = 0
    while len(texts) < count and end + _LENGTH.size <= len(data):
        start = end + _LENGTH.size
        end = start + _LENGTH.unpack_from(data, end)[0]
        texts.append(bytes(data[start:end]))
    if end != len(data):
        raise declared.refusal(f"its texts take {end} bytes, got {len(data)}")
    return texts


def from_values(declared: TensorType, values: Sequence[Any]) -> Tensor:
    """Build a tensor of the ``declared`` type and shape from flat or nested values in row-major order.

    Values are never truncated or wrapped to fit the type.
    """
    dtype, count = declared.layout()
    while (types := set(map(type, values))) == {list}:
        values = list(chain.from_iterable(values))
    if wrong := types - _VALUE_TYPES[dtype.kind]:
        place, value = next((place, value) for place, value in enumerate(values) if type(value) in wrong)
        raise declared.refusal(f"element {place}, {value!r:.40}, is no {declared.datatype}")
    if len(values) != count:
        raise declared.refusal(f"shape {list(declared.shape)} takes {count} elements, got {len(values)}")
    try:
        with np.errstate(over="raise"):
            flat = np.array([value.decode() for value in values] if bytes in types else values, dtype)
    except (ArithmeticError, UnicodeDecodeError) as error:
        raise declared.refusal(f"an element is no {declared.datatype}: {error}") from error
    return flat.reshape(declared.shape)


def to_raw(tensor: Tensor) -> bytes:
    if tensor.dtype.kind != "O":
        return tensor.tobytes()
    return b"".join(_LENGTH.pack(len(text)) + text for text in map(str.encode, tensor.flat))
