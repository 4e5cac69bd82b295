"""Image errors, each with its gRPC status name and HTTP status."""

from sextant._shared.foundation.errors import SextantError


class CodedError(SextantError):
    """An error with a status code; ``code`` is a gRPC code name."""

    code = "Unknown"
    http_status = 500


class NotFoundError(CodedError):
    """The requested object does not exist."""

    code = "NotFound"
    http_status = 404


class InvalidArgumentError(CodedError):
    """The request is invalid, so retrying cannot help."""

    code = "InvalidArgument"
    http_status = 400


class UnavailableError(CodedError):
    """Something outside this process (registry, program, kernel feature) is missing or does not answer."""

    code = "Unavailable"
    http_status = 503


class PermissionDeniedError(CodedError):
    """A registry or the kernel denied access."""

    code = "PermissionDenied"
    http_status = 403


class InternalError(CodedError):
    """The operation failed for an internal reason."""

    code = "Internal"


class ImageError(InvalidArgumentError):
    """An image, layer or archive violates the OCI format or does not match its digest."""


class VerificationError(PermissionDeniedError):
    """An image policy rejected the image: its signature, attestations or name do not meet the requirements."""


LOGIN_SENT = "a login was sent"
"""What a refusal says if it came in spite of a login."""


def with_login_source(refusal: str, source: str) -> str:
    """Add to a refusal's text where its login came from, which a runtime behind the CRI cannot know."""
    return refusal.replace(f"({LOGIN_SENT})", f"({LOGIN_SENT}, from {source})") if source else refusal
