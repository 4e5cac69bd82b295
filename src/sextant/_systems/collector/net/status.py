"""``google.rpc.Status``, OTLP's error format over gRPC and HTTP, and the mapping between status codes."""

from collections.abc import Iterator
from typing import Any, Final

import orjson
from google.protobuf import any_pb2, descriptor_pb2, descriptor_pool, duration_pb2, message_factory
from google.protobuf.message import DecodeError

from sextant._shared.foundation.errors import flatten, one_sentence
from sextant._shared.wire.grpc.framing import GrpcError, Status
from sextant._systems.collector.errors import ConsumerError, ThrottledError, is_retryable

_Field = descriptor_pb2.FieldDescriptorProto
_PACKAGE: Final = "sextant.telemetry.rpc"
_RETRY_INFO: Final = "type.googleapis.com/google.rpc.RetryInfo"


def _types() -> Iterator[Any]:
    """Build the protobuf classes for ``google.rpc.Status`` and ``RetryInfo``, which avoids a package dependency."""
    file = descriptor_pb2.FileDescriptorProto(
        name="sextant/telemetry/rpc.proto",
        package=_PACKAGE,
        syntax="proto3",
        dependency=[any_pb2.DESCRIPTOR.name, duration_pb2.DESCRIPTOR.name],
    )
    status = file.message_type.add(name="Status")
    one, many = _Field.LABEL_OPTIONAL, _Field.LABEL_REPEATED
    status.field.add(name="code", number=1, label=one, type=_Field.TYPE_INT32)
    status.field.add(name="message", number=2, label=one, type=_Field.TYPE_STRING)
    status.field.add(name="details", number=3, label=many, type=_Field.TYPE_MESSAGE, type_name=".google.protobuf.Any")
    retry = file.message_type.add(name="RetryInfo")
    retry.field.add(
        name="retry_delay", number=1, label=one, type=_Field.TYPE_MESSAGE, type_name=".google.protobuf.Duration"
    )
    pool = descriptor_pool.Default()
    pool.AddSerializedFile(file.SerializeToString())
    for name in ("Status", "RetryInfo"):
        yield message_factory.GetMessageClass(pool.FindMessageTypeByName(f"{_PACKAGE}.{name}"))


_STATUS, _RETRY = _types()

_HTTP_OF: Final = {
    Status.CANCELLED: 503,
    Status.DEADLINE_EXCEEDED: 503,
    Status.ABORTED: 503,
    Status.OUT_OF_RANGE: 503,
    Status.UNAVAILABLE: 503,
    Status.DATA_LOSS: 503,
    Status.RESOURCE_EXHAUSTED: 429,
    Status.INVALID_ARGUMENT: 400,
    Status.UNAUTHENTICATED: 401,
    Status.PERMISSION_DENIED: 403,
    Status.UNIMPLEMENTED: 404,
}
_OF_HTTP: Final = {
    400: Status.INVALID_ARGUMENT,
    401: Status.UNAUTHENTICATED,
    403: Status.PERMISSION_DENIED,
    404: Status.UNIMPLEMENTED,
    429: Status.RESOURCE_EXHAUSTED,
    502: Status.UNAVAILABLE,
    503: Status.UNAVAILABLE,
    504: Status.UNAVAILABLE,
}


def http_code(code: Status) -> int:
    """Map a gRPC status code to an HTTP status code."""
    return _HTTP_OF.get(code, 500)


def code_of_http(status: int) -> Status:
    """Map an HTTP status code to a gRPC status code."""
    return _OF_HTTP.get(status, Status.UNKNOWN)


def grpc_error(error: Exception) -> GrpcError:
    """Convert a consumer error to a gRPC error that tells the client whether and when to retry."""
    if isinstance(error, GrpcError):
        return error
    text = one_sentence(error)
    told = Status(error.code) if isinstance(error, ConsumerError) and error.code else None
    if not is_retryable(error):
        return GrpcError(told or Status.INTERNAL, f"Permanent error: {text}")
    code = told or Status.UNAVAILABLE
    delays = [leaf.retry_after for leaf in flatten(error) if isinstance(leaf, ThrottledError)]
    # OTLP's clients take RESOURCE_EXHAUSTED without a delay for final
    if not delays and code is not Status.RESOURCE_EXHAUSTED:
        return GrpcError(code, text)
    return GrpcError(code, text, details=encode_status(code, text, max(delays, default=0.0)))


def encode_status(code: Status, message: str, retry_after: float | None = None) -> bytes:
    status = _STATUS(code=int(code), message=message)
    if retry_after is not None:
        delay = _RETRY()
        delay.retry_delay.FromNanoseconds(round(retry_after * 1e9))
        status.details.add(type_url=_RETRY_INFO, value=delay.SerializeToString())
    encoded: bytes = status.SerializeToString()
    return encoded


def encode_status_json(code: Status, message: str) -> bytes:
    return orjson.dumps({"code": int(code), "message": message})


def retry_delay(details: bytes) -> float | None:
    """Return the ``RetryInfo`` delay of an encoded ``google.rpc.Status`` in seconds, or None if it has none."""
    try:
        for detail in _STATUS.FromString(details).details:
            if detail.type_url == _RETRY_INFO:
                return float(_RETRY.FromString(detail.value).retry_delay.ToNanoseconds() / 1e9)
    except DecodeError:
        return None
    return None


def message_of(details: bytes) -> str:
    """Return the message of an encoded ``google.rpc.Status``, or "" if it cannot be decoded."""
    try:
        return str(_STATUS.FromString(details).message)
    except DecodeError:
        return ""
