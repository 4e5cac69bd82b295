"""The gRPC transport of the Open Inference Protocol."""

from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from typing import Any

from google.protobuf.message import DecodeError

from sextant._cluster.addons.inference.errors import InferenceError
from sextant._cluster.addons.inference.messages import message
from sextant._cluster.addons.inference.protocol.calls import MAX_TENSORS, SERVER, Calls, check_parameters
from sextant._cluster.addons.inference.tensors import Tensor, TensorType, from_raw, from_values, to_raw
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.grpc.framing import GrpcError
from sextant._shared.wire.grpc.health import Health
from sextant._shared.wire.grpc.server import AsyncCall, Services, UnaryCall

SERVICE = "/inference.GRPCInferenceService/"
_CONTENTS = {f"{sign.upper()}{bits}": sign for sign in ("int", "uint") for bits in (8, 16, 32)}
"""The field of ``InferTensorContents`` for each integer datatype. Several datatypes share one field."""


def services(calls: Calls, max_request_bytes: int) -> Services:
    answers: dict[str, Callable[[Any], Any]] = {
        "ServerLive": lambda _: {"live": True},
        "ServerReady": lambda _: {"ready": calls.are_all_ready()},
        "ServerMetadata": lambda _: SERVER,
        "ModelReady": lambda asked: {"ready": calls.is_ready(asked.name, asked.version)},
        "ModelMetadata": lambda asked: calls.metadata(asked.name, asked.version),
        "ModelConfig": lambda asked: {"config": calls.config(asked.name, asked.version)},
        "ModelStatistics": lambda asked: calls.statistics(asked.name, asked.version),
        "ModelInfer": partial(_infer, calls),
        "RepositoryIndex": lambda asked: {"models": calls.index(only_ready=asked.ready)},
        "RepositoryModelLoad": lambda asked: calls.control("load", asked.model_name, asked.parameters),
        "RepositoryModelUnload": lambda asked: calls.control("unload", asked.model_name, asked.parameters),
    }
    served = Services(message_bytes=max_request_bytes)
    for method, answer in answers.items():
        served.unary(SERVICE + method, partial(_unary, method, answer))
    served.stream_stream(f"{SERVICE}ModelStreamInfer", partial(_stream, calls))
    Health().register(served)
    return served


async def _unary(method: str, answer: Callable[[Any], Any], data: bytes, _call: UnaryCall) -> bytes:
    try:
        fields = answer(_request(method, data))
        return _response(method, (await fields if isinstance(fields, Awaitable) else fields) or {})
    except InferenceError as error:
        raise GrpcError(error.grpc_status, str(error)) from error


async def _stream(calls: Calls, call: AsyncCall) -> AsyncIterator[bytes]:
    """Handle streaming inference. A failed request gets an error response, and the stream continues."""
    async for data in call:
        fields: JSONObject = {}
        try:
            asked = _request("ModelInfer", data)
            fields["infer_response"] = {name: getattr(asked, name) for name in ("id", "model_name", "model_version")}
            fields["infer_response"] = await _infer(calls, asked)
        except InferenceError as error:
            fields["error_message"] = str(error)
        fields.setdefault("infer_response", {})["parameters"] = {"triton_final_response": {"bool_param": True}}
        yield _response("ModelStreamInfer", fields)


def _request(method: str, data: bytes) -> Any:
    try:
        return message(f"{method}Request").FromString(data)
    except DecodeError as error:
        raise InferenceError(f"invalid request: {error}") from error


def _response(method: str, fields: JSONObject) -> bytes:
    return bytes(message(f"{method}Response")(**fields).SerializeToString())


async def _infer(calls: Calls, asked: Any) -> JSONObject:
    if max(len(asked.inputs), len(asked.outputs)) > MAX_TENSORS:
        raise InferenceError(f"a request may name {MAX_TENSORS} inputs and outputs")
    check_parameters(key for tensor in (*asked.inputs, *asked.outputs) for key in tensor.parameters)
    raw = asked.raw_input_contents or [None] * len(asked.inputs)
    if len(raw) != len(asked.inputs):
        raise InferenceError(f"{len(asked.inputs)} inputs have {len(raw)} raw_input_contents")
    inputs = [(one.name, _tensor(one, data)) for one, data in zip(asked.inputs, raw, strict=True)]
    version, outputs = await calls.infer(
        asked.model_name,
        asked.model_version,
        inputs,
        [output.name for output in asked.outputs],
        _number(asked, "timeout"),
        priority=_number(asked, "priority"),
        classes={output.name: _number(output, "classification") for output in asked.outputs},
    )
    return {
        "id": asked.id,
        "model_name": asked.model_name,
        "model_version": version,
        "outputs": [TensorType.of(name, tensor)._asdict() for name, tensor in outputs.items()],
        "raw_output_contents": [to_raw(tensor) for tensor in outputs.values()],
    }


def _number(holder: Any, name: str) -> int:
    """Return an integer parameter of a request or tensor; 0 if it is not given."""
    if name not in holder.parameters:
        return 0
    parameter = holder.parameters[name]
    if parameter.WhichOneof("parameter_choice") not in ("int64_param", "uint64_param") or parameter.int64_param < 0:
        raise InferenceError(f"the parameter '{name}' must be an integer that is not negative")
    return int(parameter.int64_param or parameter.uint64_param)


def _tensor(given: Any, raw: bytes | None) -> Tensor:
    declared = TensorType(given.name, given.datatype, tuple(given.shape))
    if raw is None:
        field = f"{_CONTENTS.get(given.datatype, given.datatype.lower())}_contents"
        return from_values(declared, list(getattr(given.contents, field, ())))
    if given.contents.ListFields():
        raise declared.refusal("it has contents as well as raw_input_contents")
    return from_raw(declared, raw)
