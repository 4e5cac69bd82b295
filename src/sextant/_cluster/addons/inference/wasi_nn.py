"""The host side of wasi-nn for core modules: the import module ``wasi_ephemeral_nn`` of the proposal's WITX file.

A guest reaches only the models that it is granted, by name. ``load`` is refused, because a model that the guest
supplied would run outside its limits on time and memory.
"""

import struct
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from functools import partial
from typing import Protocol

from sextant._cluster.addons.inference.errors import DroppedError, InferenceError, UnknownModelError
from sextant._cluster.addons.inference.tensors import MAX_RANK, Tensor, TensorType, from_raw, to_raw
from sextant._shared.wasm.guest import Guest, HostFunctions, Limits, Module

MODULE = "wasi_ephemeral_nn"
MAX_CONTEXTS = 64
_DATATYPES = ("FP16", "FP32", "FP64", "UINT8", "INT32", "INT64")
_TENSOR, _U32 = struct.Struct("<IIB3xII"), struct.Struct("<I")


class Errno(IntEnum):
    SUCCESS = 0
    INVALID_ARGUMENT = 1
    BUSY = 4
    RUNTIME_ERROR = 5
    UNSUPPORTED_OPERATION = 6
    TOO_LARGE = 7
    NOT_FOUND = 8


class Models(Protocol):
    """The models behind a guest's calls. Both methods are called on the guest's thread."""

    def inputs(self, name: str) -> Sequence[str]:
        """Return the names of a model's inputs, in order."""

    def compute(self, name: str, inputs: Mapping[str, Tensor]) -> Mapping[str, Tensor]:
        """Run a model, and return its outputs in order."""


class _RefusedError(InferenceError):
    def __init__(self, errno: Errno, cause: str) -> None:
        super().__init__(cause)
        self.errno = errno


@dataclass(slots=True)
class _Context:
    model: str
    inputs: dict[str, Tensor] = field(default_factory=dict)
    outputs: list[Tensor] = field(default_factory=list)


class NeuralGuest(Guest):
    """A guest that may call the models named in ``granted``."""

    def __init__(
        self, module: Module, limits: Limits, arguments: Sequence[str], models: Models, granted: Sequence[str]
    ) -> None:
        self.last_error = ""
        """The cause of the last call that failed, of which the guest learns only the number."""
        self._models = models
        self._graphs = list(granted)
        self._contexts: list[_Context] = []
        super().__init__(module, limits, arguments)

    def load(self, *_: int) -> None:
        raise _RefusedError(Errno.UNSUPPORTED_OPERATION, "a module cannot supply a model: use load_by_name")

    def load_by_name(self, address: int, size: int, result: int) -> None:
        if (name := self.memory.text(address, size)) not in self._graphs:
            raise _RefusedError(Errno.NOT_FOUND, f"unknown model {name!r:.200} (valid values: {self._graphs})")
        self.memory.write(result, _U32.pack(self._graphs.index(name)))

    def init_execution_context(self, graph: int, result: int) -> None:
        if graph >= len(self._graphs):
            raise InferenceError(f"{graph} is no graph")
        if len(self._contexts) >= MAX_CONTEXTS:
            raise _RefusedError(Errno.TOO_LARGE, f"a module may have {MAX_CONTEXTS} execution contexts: reuse them")
        self.memory.write(result, _U32.pack(len(self._contexts)))
        self._contexts.append(_Context(self._graphs[graph]))

    def set_input(self, handle: int, index: int, address: int) -> None:
        context = self._context(handle)
        names = self._models.inputs(context.model)
        dimensions, rank, datatype, data, size = _TENSOR.unpack(self.memory.read(address, _TENSOR.size))
        if index >= len(names) or datatype >= len(_DATATYPES) or rank > MAX_RANK:
            raise InferenceError(f"input {index} of {len(names)} cannot have the type {datatype} and {rank} dimensions")
        context.inputs.pop(names[index], None)
        if size + sum(one.nbytes for held in self._contexts for one in held.inputs.values()) > self.limits.memory_bytes:
            raise _RefusedError(Errno.TOO_LARGE, f"the inputs take more than {self.limits.memory_bytes} bytes")
        shape = struct.unpack(f"<{rank}I", self.memory.read(dimensions, rank * _U32.size))
        declared = TensorType(names[index], _DATATYPES[datatype], shape)
        context.inputs[declared.name] = from_raw(declared, self.memory.read(data, size))

    def compute(self, handle: int) -> None:
        context = self._context(handle)
        context.outputs = []
        try:
            outputs = list(self._models.compute(context.model, dict(context.inputs)).values())
        except DroppedError, UnknownModelError:
            raise
        except InferenceError as error:
            raise _RefusedError(Errno.RUNTIME_ERROR, str(error)) from error
        kept = (one.nbytes for held in self._contexts for one in held.outputs)
        if sum(kept) + sum(one.nbytes for one in outputs) > self.limits.memory_bytes:
            raise _RefusedError(Errno.TOO_LARGE, f"the outputs take more than {self.limits.memory_bytes} bytes")
        context.outputs = outputs

    def get_output(self, handle: int, index: int, address: int, room: int, result: int) -> None:
        if index >= len(outputs := self._context(handle).outputs):
            raise InferenceError(f"there is no output {index}: {len(outputs)} were computed")
        if (size := self.memory.offer(to_raw(outputs[index]), address, room)) > room:
            raise _RefusedError(Errno.TOO_LARGE, f"output {index} has {size} bytes, the buffer {room}")
        self.memory.write(result, _U32.pack(size))

    def _context(self, handle: int) -> _Context:
        if handle >= len(self._contexts):
            raise InferenceError(f"{handle} is no execution context")
        return self._contexts[handle]


def _with_errno(name: str, guest: NeuralGuest, *arguments: int) -> int:
    method: Callable[..., None] = getattr(guest, name)
    try:
        method(*arguments)
    except InferenceError as error:
        guest.last_error = f"{name}: {error}"
        if isinstance(error, _RefusedError):
            return int(error.errno)
        return int(_ERRNOS.get(type(error), Errno.INVALID_ARGUMENT))
    return int(Errno.SUCCESS)


_ERRNOS: dict[type, Errno] = {DroppedError: Errno.BUSY, UnknownModelError: Errno.NOT_FOUND}
_FUNCTIONS = ("load", "load_by_name", "init_execution_context", "set_input", "compute", "get_output")
HOST_FUNCTIONS: HostFunctions = {MODULE: {name: partial(_with_errno, name) for name in _FUNCTIONS}}
