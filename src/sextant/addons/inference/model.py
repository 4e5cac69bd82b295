"""One loaded and warmed-up version of a model. This is the only module that uses onnxruntime."""

import logging
import math
import os
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np

from sextant.addons.inference.errors import InferenceError
from sextant.addons.inference.tensors import DTYPES, Tensor, TensorType
from sextant.foundation.extras import import_extra

PLATFORM = "onnxruntime_onnx"
WARM_UP_ELEMENTS = 1 << 26
_DATATYPES = {"float16": "FP16", "float": "FP32", "double": "FP64", "string": "BYTES"}
_FATAL = 4

logger = logging.getLogger("sextant.inference")


@cache
def load_library() -> Any:
    os.environ.setdefault("ORT_DISABLE_TELEMETRY", "1")  # read at import: it would report its use to its makers
    library = import_extra("onnxruntime", "inference")
    library.disable_telemetry_events()
    return library


def open_session(source: Path | bytes) -> Any:
    """Return a single-threaded ONNX session. On CPUs, several concurrent calls beat one multi-threaded call."""
    if isinstance(source, bytes):
        # onnxruntime looks for external data beside the model, or for a model in memory in the working directory.
        with TemporaryDirectory(prefix="sextant-model-") as empty:
            file = Path(empty, "model.ort" if source[4:8] == b"ORTM" else "model.onnx")
            file.write_bytes(source)
            return open_session(file)
    try:
        source.open("rb").close()  # onnxruntime would report only the error's number
    except OSError as error:
        raise InferenceError(f"cannot load the model: {source}: {error.strerror}") from error
    library = load_library()
    options = library.SessionOptions()
    options.intra_op_num_threads = options.inter_op_num_threads = 1
    options.log_severity_level = _FATAL
    try:
        return library.InferenceSession(source, options, providers=["CPUExecutionProvider"])
    except Exception as error:  # its errors have no common base
        raise InferenceError(f"cannot load the model: {error}") from error


class Model:
    """A loaded model. The constructor blocks for a warm-up run, and ``run`` is thread-safe."""

    def __init__(self, source: Path | bytes) -> None:
        self._session = open_session(source)
        self.inputs = {tensor.name: _declared(tensor) for tensor in self._session.get_inputs()}
        # the protocol has no form for sequences and maps, which classifiers give beside their tensors
        self.outputs = {
            tensor.name: _declared(tensor) for tensor in self._session.get_outputs() if tensor.type.startswith("tensor")
        }
        if not self.outputs:
            raise InferenceError("cannot load the model: none of its outputs is a tensor")
        self._warm_up()

    def _warm_up(self) -> None:
        if sum(abs(math.prod(tensor.shape)) for tensor in self.inputs.values()) > WARM_UP_ELEMENTS:
            return
        zeros = {
            name: np.full([abs(size) for size in shape], "" if datatype == "BYTES" else 0, DTYPES[datatype])
            for name, datatype, shape in self.inputs.values()
        }
        try:
            self.run(zeros)
        except InferenceError as error:
            logger.info("a model does not take the smallest input of zeros and stays cold: %s", error)

    def check(self, inputs: Mapping[str, Tensor], outputs: Sequence[str]) -> None:
        """Reject inputs and outputs that do not match the model, naming the tensor."""
        if inputs.keys() != self.inputs.keys():
            raise InferenceError(f"expected the inputs {list(self.inputs)}, got {list(inputs)!r:.400}")
        if unknown := [name for name in outputs if name not in self.outputs]:
            raise InferenceError(f"unknown output {unknown[0]!r:.200} (valid values: {list(self.outputs)})")
        for name, tensor in inputs.items():
            wanted, given = self.inputs[name], TensorType.of(name, tensor)
            if given.datatype != wanted.datatype:
                raise given.refusal(f"expected datatype {wanted.datatype}, got {given.datatype}")
            if not _fits(wanted.shape, given.shape):
                raise given.refusal(f"expected shape {list(wanted.shape)}, got {list(given.shape)}")

    def run(self, inputs: Mapping[str, Tensor], outputs: Sequence[str] = ()) -> dict[str, Tensor]:
        names = list(dict.fromkeys(outputs or self.outputs))
        try:
            return dict(zip(names, self._session.run(names, inputs), strict=True))
        except Exception as error:
            raise InferenceError(f"the model failed: {error}") from error


def _fits(wanted: tuple[int, ...], given: tuple[int, ...]) -> bool:
    """Whether the tensor shape ``given`` matches the declared shape ``wanted``, in which -1 matches any size.

    An empty declaration may mean scalar or unknown, so it matches here and onnxruntime decides.
    """
    return not wanted or (len(wanted) == len(given) and all(a in (-1, b) for a, b in zip(wanted, given, strict=True)))


def _declared(argument: Any) -> TensorType:
    element = argument.type.removeprefix("tensor(").removesuffix(")")
    datatype = _DATATYPES.get(element, element.upper())
    if datatype not in DTYPES:
        raise InferenceError(f"cannot load the model: '{argument.name}' has the unsupported type {argument.type}")
    return TensorType(argument.name, datatype, tuple(size if isinstance(size, int) else -1 for size in argument.shape))
