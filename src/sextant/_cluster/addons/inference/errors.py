"""Inference errors, with their HTTP and gRPC status codes."""

from sextant._shared.foundation.errors import SextantError
from sextant._shared.wire.grpc.framing import Status


class InferenceError(SextantError):
    """The request, or the model, is not valid."""

    http_status, grpc_status = 400, Status.INVALID_ARGUMENT


class UnknownModelError(InferenceError):
    http_status, grpc_status = 404, Status.NOT_FOUND


class DroppedError(InferenceError):
    """The request was dropped because the queue was full or its deadline passed."""

    http_status, grpc_status = 503, Status.UNAVAILABLE


class TimedOutError(DroppedError):
    """The request was not answered within its InferenceService's ``timeout``."""

    http_status, grpc_status = 504, Status.DEADLINE_EXCEEDED
