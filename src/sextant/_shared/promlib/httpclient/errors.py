"""HTTP client errors."""

from sextant._shared.foundation.errors import SextantError


class RequestError(SextantError):
    """The request got no complete response. The message gives a short reason."""


class BodyTooLargeError(RequestError):
    """The response body exceeds the size limit."""


class StatusError(RequestError):
    """The server responded with a status other than 2xx."""

    def __init__(self, message: str, status: int, retry_after: float | None = None) -> None:
        super().__init__(message)
        self.status = status
        self.retry_after = retry_after
        """The ``Retry-After`` delay, in seconds."""
