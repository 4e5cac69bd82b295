"""Consumer errors: retryable, throttled and permanent."""

from sextant._shared.foundation.errors import SextantError, flatten
from sextant._shared.wire.grpc.framing import GrpcError
from sextant._shared.wire.http.messages import TransportError


class ConsumerError(SextantError):
    """Base class of consumer errors.

    ``code`` is the backend's gRPC status, if any, which is passed on to the sender.
    """

    code: int | None = None


class RefusedError(ConsumerError):
    """A retryable error: the payload was not accepted, and the sender may try again."""


class ThrottledError(RefusedError):
    """A retryable error that asks the sender to wait ``retry_after`` seconds first."""

    def __init__(self, message: str, retry_after: float) -> None:
        super().__init__(message)
        self.retry_after = retry_after


class PermanentError(ConsumerError):
    """A permanent error: the payload must not be retried."""


class PoisonError(PermanentError):
    """A permanent error caused by part of a payload. The other requests in its batch may succeed on their own."""


class OversizedError(PoisonError):
    """The payload was rejected as too large. It may succeed when split."""


def is_permanent(error: BaseException) -> bool:
    """Whether an export error must not be retried. An exception group is permanent only if all its errors are."""
    if isinstance(error, BaseExceptionGroup):
        return all(is_permanent(inner) for inner in error.exceptions)
    return isinstance(error, PermanentError)


def is_unexpected(error: BaseException) -> bool:
    """Whether an error is a fault in a component, rather than a refusal or a failure of the network or the machine."""
    return not isinstance(error, SextantError | OSError | MemoryError | TransportError | GrpcError)


def fault_in(error: BaseException) -> BaseException | None:
    """Return the first unexpected exception in an error or a group of errors. It deserves a traceback in the log."""
    return next(filter(is_unexpected, flatten(error)), None)


def is_retryable(error: BaseException) -> bool:
    """Whether the data may be offered again. An unexpected exception would only recur, so it is not."""
    return any(not is_permanent(leaf) and not is_unexpected(leaf) for leaf in flatten(error))
