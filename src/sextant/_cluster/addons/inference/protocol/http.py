"""The inference protocol over HTTP: JSON, optionally followed by binary tensor data."""

import json
import math
import re
import zlib
from typing import Annotated, Any
from urllib.parse import unquote

import msgspec
import numpy as np
from msgspec import Meta, Struct

from sextant._cluster.addons.inference.catalogue import Prediction
from sextant._cluster.addons.inference.errors import InferenceError
from sextant._cluster.addons.inference.model import Model
from sextant._cluster.addons.inference.protocol.calls import MAX_TENSORS, SERVER, Calls, check_parameters
from sextant._cluster.addons.inference.tensors import DTYPES, Tensor, TensorType, from_raw, from_values, to_raw
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.http.messages import BodyTooLargeError, Request, Response

JSON_LENGTH = "inference-header-content-length"
_MODEL = re.compile(r"/v2/(repository/)?models/([^/]+)(?:/versions/([^/]+))?(?:/([a-z]+))?")
_GZIP_OR_ZLIB = 47


class _Input(Struct):
    name: str
    datatype: str
    shape: tuple[int, ...]
    data: list[Any] | None = None
    parameters: JSONObject | None = None


class _Output(Struct):
    name: str
    parameters: JSONObject | None = None


class _Parameters(Struct):
    binary_data_output: bool = False
    timeout: Annotated[int, Meta(ge=0, lt=1 << 62)] = 0
    priority: Annotated[int, Meta(ge=0)] = 0


class _Infer(Struct):
    inputs: Annotated[list[_Input], Meta(max_length=MAX_TENSORS)]
    outputs: Annotated[list[_Output], Meta(max_length=MAX_TENSORS)] | None = None
    id: str | None = None
    parameters: _Parameters | None = None


class _Control(Struct):
    ready: bool = False
    parameters: JSONObject | None = None


class HttpProtocol:
    """The HTTP handler for the Open Inference Protocol's endpoints under ``/v2``."""

    def __init__(self, calls: Calls, max_request_bytes: int) -> None:
        self._calls = calls
        self._limit = max_request_bytes

    async def __call__(self, request: Request) -> Response:
        try:
            return await self._route(request)
        except InferenceError as error:
            return json_reply({"error": str(error)}, error.http_status)
        except BodyTooLargeError:
            return json_reply({"error": f"the request has more than {self._limit} bytes"}, 413)

    async def _route(self, request: Request) -> Response:
        path = request.path.rstrip("/")
        match request.method, path:
            case "GET", "/v2":
                return json_reply(SERVER)
            case "GET", "/v2/health/live":
                return json_reply({"live": True})
            case "GET", "/v2/health/ready":
                is_ready = self._calls.are_all_ready()
                return json_reply({"ready": is_ready}, 200 if is_ready else 400)
            case "GET", "/v2/models/stats":
                return json_reply(self._calls.statistics("", ""))
            case "POST", "/v2/repository/index":
                return json_reply(self._calls.index(only_ready=_parse(await self._body(request), _Control).ready))
        if found := _MODEL.fullmatch(path):
            prefix, name, version, verb = map(unquote, found.groups(""))
            match request.method, prefix + verb:
                case "POST", "infer":
                    return await self._infer(request, name, version)
                case "GET", "":
                    return json_reply(self._calls.metadata(name, version))
                case "GET", "ready":
                    return json_reply({"name": name, "ready": bool(self._calls.catalogue.find(name, version))})
                case "GET", "config":
                    return json_reply(self._calls.config(name, version))
                case "GET", "stats":
                    return json_reply(self._calls.statistics(name, version))
                case "POST", "repository/load" | "repository/unload":
                    await self._calls.control(verb, name, _parse(await self._body(request), _Control).parameters or ())
                    return Response()
        return json_reply({"error": f"{request.method} {path} is not served"}, 404)

    async def _body(self, request: Request) -> bytes:
        body = await request.body(self._limit)
        encoding = request.headers.get("content-encoding", "identity").lower()
        if encoding == "identity":
            return body
        if encoding not in ("gzip", "deflate"):
            raise InferenceError(f"unknown Content-Encoding {encoding!r} (valid values: gzip, deflate)")
        inflater = zlib.decompressobj(_GZIP_OR_ZLIB)
        try:
            body = inflater.decompress(body, self._limit + 1)
        except zlib.error as error:
            raise InferenceError(f"the body is not {encoding}: {error}") from error
        if len(body) > self._limit:
            raise BodyTooLargeError(self._limit)
        if not inflater.eof:
            raise InferenceError(f"the {encoding} body is cut short")
        return body

    async def _infer(self, request: Request, name: str, version: str) -> Response:
        body = await self._body(request)
        length = request.headers.get(JSON_LENGTH, str(len(body)))
        if not re.fullmatch("[0-9]{1,12}", length) or int(length) > len(body):
            raise InferenceError(f"Inference-Header-Content-Length is {length!r:.40}, the body has {len(body)} bytes")
        if body and not int(length):
            tensor = _sole_input(self._calls.catalogue.find(name, version).model, body)
            prediction = await self._calls.infer(name, version, [tensor], [], 0)
            return _answer({"model_name": name}, prediction, set(prediction.outputs))
        asked = _parse(body[: int(length)], _Infer)
        parameters = asked.parameters or _Parameters()
        wishes = {output.name: output.parameters or {} for output in asked.outputs or ()}
        check_parameters(key for wish in wishes.values() for key in wish)
        inputs = _inputs(asked.inputs, memoryview(body)[int(length) :])
        classes = {key: wish.get("classification") for key, wish in wishes.items()}
        prediction = await self._calls.infer(
            name, version, inputs, list(wishes), parameters.timeout, priority=parameters.priority, classes=classes
        )
        binary = {
            key for key in prediction.outputs if wishes.get(key, {}).get("binary_data", parameters.binary_data_output)
        }
        return _answer({"model_name": name, **({"id": asked.id} if asked.id else {})}, prediction, binary)


def _parse[T](text: bytes, kind: type[T]) -> T:
    try:
        try:
            return msgspec.json.decode(text or b"{}", type=kind)
        except msgspec.ValidationError:
            raise
        except msgspec.DecodeError:  # the slower parser takes NaN, byte order marks and UTF-16
            return msgspec.convert(json.loads(text), kind)
    except (ValueError, msgspec.DecodeError, RecursionError) as error:
        raise InferenceError(f"invalid request: {error}") from error


def _inputs(given: list[_Input], raw: memoryview) -> list[tuple[str, Tensor]]:
    tensors = []
    for tensor in given:
        check_parameters(tensor.parameters or ())
        declared = TensorType(tensor.name, tensor.datatype, tensor.shape)
        size = (tensor.parameters or {}).get("binary_data_size")
        if (size is None) == (tensor.data is None):
            raise declared.refusal("it must have either data or a binary_data_size")
        if tensor.data is not None:
            tensors.append((tensor.name, from_values(declared, tensor.data)))
        elif type(size) is int and 0 <= size <= len(raw):
            tensors.append((tensor.name, from_raw(declared, raw[:size])))
            raw = raw[size:]
        else:
            raise declared.refusal(f"binary_data_size is {size!r:.40}, {len(raw)} bytes are left in the body")
    if raw:
        raise InferenceError(f"{len(raw)} bytes of the body belong to no input")
    return tensors


def _sole_input(model: Model, body: bytes) -> tuple[str, Tensor]:
    """Return the input of a raw binary request: a batch of one, whose dynamic dimension follows from the size."""
    declared, *others = model.inputs.values()
    shape = (1, *declared.shape[1:]) if model.max_batch_size else declared.shape
    if others or shape.count(-1) > 1:
        raise InferenceError("a raw binary request needs a model with one input of at most one dynamic dimension")
    if declared.datatype == "BYTES":
        return declared.name, from_values(declared._replace(shape=tuple(map(abs, shape))), [body])
    dynamic = len(body) // (abs(math.prod(shape)) * DTYPES[declared.datatype].itemsize or 1)
    return declared.name, from_raw(declared._replace(shape=tuple(dynamic if n == -1 else n for n in shape)), body)


def _answer(head: JSONObject, prediction: Prediction, binary: set[str]) -> Response:
    outputs, pieces, is_finite = [], [], True
    for name, tensor in prediction.outputs.items():
        described = TensorType.of(name, tensor)._asdict()
        if name in binary:
            pieces.append(to_raw(tensor))
            described["parameters"] = {"binary_data_size": len(pieces[-1])}
        else:
            described["data"] = tensor.ravel().tolist()
            is_finite &= tensor.dtype.kind != "f" or bool(np.isfinite(tensor).all())
        outputs.append(described)
    document = {**head, "model_version": prediction.version, "outputs": outputs}
    text = msgspec.json.encode(document) if is_finite else json.dumps(document).encode()  # NaN must not become null
    if not pieces:
        return Response(200, [("content-type", "application/json")], text)
    return Response(
        200, [("content-type", "application/octet-stream"), (JSON_LENGTH, str(len(text)))], b"".join([text, *pieces])
    )


def json_reply(document: object, status: int = 200) -> Response:
    return Response(status, [("content-type", "application/json")], json.dumps(document).encode())
