"""One loaded and warmed-up version of a model."""

import json
import logging
import math
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np

from sextant._cluster.addons.inference import modelconfig
from sextant._cluster.addons.inference.errors import InferenceError
from sextant._cluster.addons.inference.messages import message
from sextant._cluster.addons.inference.modelconfig import FILE_NAME, PLATFORM, Reshape, file_in
from sextant._cluster.addons.inference.session import DEFAULT_BACKEND, Backend, load_library, open_session
from sextant._cluster.addons.inference.tensors import DTYPES, Tensor, TensorType, from_raw

__all__ = ["PLATFORM", "WARM_UP_ELEMENTS", "Model", "load_library", "open_session"]

WARM_UP_ELEMENTS = 1 << 26
MAX_WARM_UP_RUNS = 1000
_DATATYPES = {"float16": "FP16", "float": "FP32", "double": "FP64", "string": "BYTES"}

logger = logging.getLogger("sextant.inference")


class Model:
    """A loaded model. The constructor blocks for a warm-up run, and ``run`` is thread-safe.

    ``config`` is its ``ModelConfig`` message, and ``folder`` the directory of the files that this names.
    """

    def __init__(
        self, source: Path | bytes, config: Any = None, folder: Path = Path(), backend: Backend = DEFAULT_BACKEND
    ) -> None:
        self._session = open_session(source, config, backend)
        inputs = {tensor.name: _declared(tensor) for tensor in self._session.get_inputs()}
        # the protocol has no form for sequences and maps, which classifiers give beside their tensors
        outputs = {
            tensor.name: _declared(tensor) for tensor in self._session.get_outputs() if tensor.type.startswith("tensor")
        }
        if not outputs:
            raise InferenceError("cannot load the model: none of its outputs is a tensor")
        config = message("ModelConfig")() if config is None else config
        served = {tensor.name for tensor in config.output} or outputs.keys()
        doubt = _unbatched([*self._session.get_inputs(), *(t for t in self._session.get_outputs() if t.name in served)])
        self.config = modelconfig.completed(config, inputs, outputs, 0 if doubt else backend.default_max_batch_size)
        if backend.triton_shapes and self.config.max_batch_size:
            _add_unit_dimensions(self.config, inputs | outputs)
        self.max_batch_size: int = self.config.max_batch_size
        self.scheduling = modelconfig.scheduling(self.config)
        if doubt and self.scheduling.batch_size and not (config.input and config.output):
            self.scheduling = replace(self.scheduling, batch_size=0, preferred_sizes=frozenset(), delay_seconds=0.0)
            logger.warning(
                "the requests of %s are run one by one: %s. If each tensor has a row for each row of the batch, "
                "list the inputs and outputs in %s",
                source if isinstance(source, Path) else "a model",
                doubt,
                FILE_NAME,
            )
        self.keeps_rows = True
        """False once an output has not had one row for each row of the inputs. Such a batch cannot be divided."""
        self.providers: list[str] = self._session.get_providers()
        self.inputs, self._input_reshapes = self._configured(self.config.input, inputs)
        self.outputs, self._output_reshapes = self._configured(self.config.output, outputs)
        self.labels = {
            output.name: _lines(file_in(folder, output.label_filename))
            for output in self.config.output
            if output.label_filename
        }
        if not self.config.model_warmup:
            self._warm_up()
        self._run_samples(folder)

    def _configured(
        self, tensors: Sequence[Any], actual: Mapping[str, TensorType]
    ) -> tuple[dict[str, TensorType], dict[str, Reshape]]:
        found = [modelconfig.declared(self.config, tensor, actual[tensor.name].datatype) for tensor in tensors]
        return {one.name: one for one, _ in found}, {one.name: reshape for one, reshape in found if reshape}

    def _warm_up(self) -> None:
        if sum(abs(math.prod(tensor.shape)) for tensor in self.inputs.values()) > WARM_UP_ELEMENTS:
            return
        zeros = {name: _zeros(one._replace(shape=tuple(map(abs, one.shape)))) for name, one in self.inputs.items()}
        try:
            self.run(zeros)
        except InferenceError as error:
            logger.info("a model does not take the smallest input of zeros and stays cold: %s", error)

    def _run_samples(self, folder: Path) -> None:
        """Run the samples of ``model_warmup``. As in Triton, the model is not served if one fails."""
        if sum(sample.count or 1 for sample in self.config.model_warmup) > MAX_WARM_UP_RUNS:
            raise InferenceError(f"{FILE_NAME}: model_warmup has more than {MAX_WARM_UP_RUNS} runs")
        for sample in self.config.model_warmup:
            try:
                batch = (sample.batch_size or 1,) if self.max_batch_size else ()
                inputs = {name: _sample(name, given, batch, folder) for name, given in sample.inputs.items()}
                self.check(inputs, ())
                for _ in range(sample.count or 1):
                    self.run(inputs)
            except InferenceError as error:
                raise InferenceError(f"{FILE_NAME}: model_warmup {sample.name!r:.80}: {error}") from error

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
        if self.max_batch_size:
            sizes = {name: len(tensor) for name, tensor in inputs.items()}
            if len(set(sizes.values())) > 1:
                raise InferenceError(f"the inputs have different batch sizes: {sizes}")
            if (size := self.batch_size(inputs)) > self.max_batch_size:
                raise InferenceError(f"inference request batch-size must be <= {self.max_batch_size}, got {size}")

    def batch_size(self, inputs: Mapping[str, Tensor]) -> int:
        """Return the number of inferences in a checked request: 1 unless the model has a ``max_batch_size``."""
        return next(map(len, inputs.values()), 1) if self.max_batch_size else 1

    def run(self, inputs: Mapping[str, Tensor], outputs: Sequence[str] = ()) -> dict[str, Tensor]:
        names = list(dict.fromkeys(outputs or self.outputs))
        try:
            feed = dict(inputs)
            for name, reshape in self._input_reshapes.items():
                feed[name] = feed[name].reshape(reshape.inward(feed[name].shape))
            results = dict(zip(names, self._session.run(names, feed), strict=True))
            for name in self._output_reshapes.keys() & results.keys():
                results[name] = results[name].reshape(self._output_reshapes[name].outward(results[name].shape))
        except Exception as error:
            raise InferenceError(f"the model failed: {error}") from error
        if self.scheduling.batch_size and self.keeps_rows:
            self._check_rows(results, self.batch_size(inputs))
        return results

    def _check_rows(self, results: Mapping[str, Tensor], size: int) -> None:
        if wrong := [name for name, tensor in results.items() if tensor.shape[:1] != (size,)]:
            self.keeps_rows = False
            logger.warning("a model's requests are run one by one: its output '%s' has no batch dimension", wrong[0])


def _add_unit_dimensions(config: Any, actual: Mapping[str, TensorType]) -> None:
    """Serve each tensor that has only the batch dimension as ``[N, 1]``, as Triton completes its configuration."""
    for tensor in (*config.input, *config.output):
        if not tensor.dims and len(actual[tensor.name].shape) == 1:
            tensor.dims.append(1)
            tensor.reshape.SetInParent()


def _unbatched(tensors: Sequence[Any]) -> str:
    """Return why ONNX's declarations of these tensors do not show a batch dimension, or "".

    That is one named dimension which comes first in each, and nowhere else. Sizes at run time prove nothing: the
    detections in four images may be four by chance.
    """
    batch = next(iter(tensors[0].shape), None) if tensors else None
    for tensor in tensors:
        if not (isinstance(batch, str) and batch) or tensor.shape[:1] != [batch] or batch in tensor.shape[1:]:
            return f"the shape {tensor.shape} of '{tensor.name}' does not name a batch dimension that all tensors share"
    return ""


def _zeros(declared: TensorType) -> Tensor:
    return np.full(declared.shape, "" if declared.datatype == "BYTES" else 0, DTYPES[declared.datatype])


def _sample(name: str, given: Any, batch: tuple[int, ...], folder: Path) -> Tensor:
    """Build one input of a warm-up sample, repeated along the ``batch`` dimension if there is one."""
    enum = given.DESCRIPTOR.fields_by_name["data_type"].enum_type.values_by_number.get(given.data_type)
    datatype = enum.name.removeprefix("TYPE_").replace("STRING", "BYTES") if enum else str(given.data_type)
    declared = TensorType(name, datatype, tuple(given.dims))
    dtype, count = declared.layout()
    if count * math.prod(batch) > WARM_UP_ELEMENTS:
        raise declared.refusal(f"it has more than {WARM_UP_ELEMENTS} elements")
    if given.input_data_file:
        tensor = from_raw(declared, _read(file_in(folder, f"warmup/{given.input_data_file}")))
    elif given.HasField("random_data") and dtype.kind != "O":
        tensor = np.random.default_rng(0).uniform(0, 2, declared.shape).astype(dtype)
    else:
        tensor = _zeros(declared)
    return np.broadcast_to(tensor, (*batch, *declared.shape)).copy()


def _read(file: Path) -> bytes:
    if not file.is_file() or file.stat().st_size > WARM_UP_ELEMENTS:
        raise InferenceError(f"{FILE_NAME}: {file} is not a file of at most {WARM_UP_ELEMENTS} bytes")
    return file.read_bytes()


def _lines(file: Path) -> list[str]:
    data = _read(file)
    return data.decode(json.detect_encoding(data), "replace").replace("\r\n", "\n").split("\n")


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
