"""How ``consume`` refuses: for now, until a time, or for good."""

from sextant.foundation.errors import SextantError


class NotTakenError(SextantError):
    """``code`` is the gRPC status of the back-end that refused, if one did: a sender that waits is told the same."""

    code: int | None = None


class RefusedError(NotTakenError):
    """The payload was not taken; the sender may try again."""


class ThrottledError(RefusedError):
    """The payload was not taken, and trying again before ``retry_after`` seconds have passed is of no use."""

    def __init__(self, message: str, retry_after: float) -> None:
        super().__init__(message)
        self.retry_after = retry_after


class PermanentError(NotTakenError):
    """The payload will never be taken: trying again does not help."""


class PoisonError(PermanentError):
    """The payload was refused for something in it: what came together with the culprit may be taken alone."""


class OversizedError(PoisonError):
    """The payload was refused for its size: in pieces it may be taken."""


def is_permanent(error: BaseException) -> bool:
    """Whether trying again cannot help; of several errors in a group all must be so."""
    if isinstance(error, BaseExceptionGroup):
        return all(is_permanent(inner) for inner in error.exceptions)
    return isinstance(error, PermanentError)
