"""Runtime errors, each with the gRPC status name that CRI clients expect."""

from sextant._shared.images.errors import (
    CodedError,
    ImageError,
    InternalError,
    InvalidArgumentError,
    NotFoundError,
    PermissionDeniedError,
    UnavailableError,
)

__all__ = [
    "AlreadyExistsError",
    "CRIError",
    "DeadlineExceededError",
    "FailedPreconditionError",
    "ImageError",
    "InternalError",
    "InvalidArgumentError",
    "NotFoundError",
    "PermissionDeniedError",
    "UnavailableError",
    "UnimplementedError",
]

CRIError = CodedError


class AlreadyExistsError(CRIError):
    """The name is reserved by another sandbox or container."""

    code = "AlreadyExists"
    http_status = 409


class FailedPreconditionError(CRIError):
    """The object is not in the state that the call needs."""

    code = "FailedPrecondition"
    http_status = 409


class UnimplementedError(CRIError):
    """The method, or an option in the request, is not supported here."""

    code = "Unimplemented"
    http_status = 501


class DeadlineExceededError(CRIError):
    """The work took longer than the caller allowed."""

    code = "DeadlineExceeded"
    http_status = 504
