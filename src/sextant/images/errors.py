"""What work on images can fail with: each class carries the gRPC status name and the HTTP status that tell of it."""

from sextant.foundation.errors import SextantError


class CodedError(SextantError):
    """A call that fails with a status; ``code`` is a gRPC code name."""

    code = "Unknown"
    http_status = 500


class NotFoundError(CodedError):
    """What was named does not exist."""

    code = "NotFound"
    http_status = 404


class InvalidArgumentError(CodedError):
    """The request can never succeed as it is written."""

    code = "InvalidArgument"
    http_status = 400


class UnavailableError(CodedError):
    """Something outside this process (registry, program, kernel feature) is missing or does not answer."""

    code = "Unavailable"
    http_status = 503


class PermissionDeniedError(CodedError):
    """A registry or the kernel refused."""

    code = "PermissionDenied"
    http_status = 403


class InternalError(CodedError):
    """The work was tried and failed."""

    code = "Internal"


class ImageError(InvalidArgumentError):
    """An image, layer or archive breaks the OCI format or is not what its digest says."""


class VerificationError(PermissionDeniedError):
    """An image is not signed, attested or named as a policy demands."""
