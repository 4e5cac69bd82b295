"""Triton's classification extension: an output as its highest values, with their indices and labels."""

from collections.abc import Sequence

import numpy as np

from sextant._cluster.addons.inference.errors import InferenceError
from sextant._cluster.addons.inference.tensors import MAX_TEXTS, Tensor


def classify(name: str, tensor: Tensor, count: int, labels: Sequence[str], *, is_batched: bool) -> Tensor:
    """Return the ``count`` highest elements of each batch entry as texts of the form ``VALUE:INDEX[:LABEL]``."""
    if tensor.dtype.kind not in "fiu":
        raise InferenceError(f"output '{name}': classification needs numbers")
    rows = tensor.reshape(len(tensor), int(np.prod(tensor.shape[1:]))) if is_batched else tensor.reshape(1, tensor.size)
    if len(rows) * (count := min(count, rows.shape[1])) > MAX_TEXTS:
        raise InferenceError(f"output '{name}': {len(rows) * count} classes, the limit is {MAX_TEXTS}")
    texts = np.empty((len(rows), count), object)
    for number, row in enumerate(rows):
        for rank, index in enumerate(np.argsort(-row if row.dtype.kind == "f" else ~row, kind="stable")[:count]):
            value = f"{row[index]:f}" if row.dtype.kind == "f" else row[index]
            label = labels[index] if index < len(labels) else ""
            texts[number, rank] = f"{value}:{index}:{label}".removesuffix("" if label else ":")
    return texts if is_batched else texts[0]
