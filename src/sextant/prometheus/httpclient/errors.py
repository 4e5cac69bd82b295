"""What goes wrong with a request."""

from sextant.foundation.errors import SextantError


class RequestError(SextantError):
    """There is no complete reply; the message says why in a few words."""


class BodyTooLargeError(RequestError):
    """The reply is larger than allowed."""


class StatusError(RequestError):
    """The server answered, but not with success."""

    def __init__(self, message: str, status: int, retry_after: float | None = None) -> None:
        super().__init__(message)
        self.status = status
        self.retry_after = retry_after
        """Seconds after which the server wants to be asked again."""
