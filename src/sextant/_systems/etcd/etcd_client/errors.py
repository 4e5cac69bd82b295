"""The client's errors, and the mapping from gRPC statuses to store errors."""

from typing import Final

from sextant._shared.wire.grpc import GrpcError, Status
from sextant._systems.etcd.engine import CompactedError, FutureRevisionError, StoreError
from sextant._systems.etcd.errors import Code, CodedError, Reason, RefusedError

_REASONS: Final = {reason.text: reason for reason in Reason}
_CODES: Final = {int(code): code for code in Code}
_COMPACTED: Final = str(CompactedError(0))
_FUTURE: Final = str(FutureRevisionError())
# said before a request is looked at
_NOT_DONE: Final = {Reason.NO_LEADER.text, Reason.TOO_MANY_REQUESTS.text, "etcdserver: unhealthy cluster"}
# a member that waited for the others in vain ends the request in one of these ways; it may still happen
_GAVE_UP: Final = {"context deadline exceeded", "context canceled"}
_LOST: Final = (Status.UNAVAILABLE, Status.DEADLINE_EXCEEDED, Status.CANCELLED)
# the last is the answer to a request without any token, once authentication is on
_TOKEN_REASONS: Final = {Reason.INVALID_AUTH_TOKEN.text, Reason.AUTH_OLD_REVISION.text, Reason.USER_EMPTY.text}


class UnknownOutcomeError(StoreError):
    """A write may or may not have been applied: the connection or the member failed after it was sent.

    Read the key's revision to find out. Retrying is safe only with a compare.
    """


class UnavailableError(CodedError):
    """No member could be reached, or none answered in time. The request has changed nothing."""


class ClientClosedError(StoreError):
    """The client was closed, before the request or while it waited. The request has changed nothing."""

    def __init__(self) -> None:
        super().__init__("the client is closed")


class LeaseLostError(StoreError):
    """A lease expired or was revoked, so another client may now hold what it protected."""


def store_error(error: GrpcError) -> StoreError:
    """Convert a server's error response to the store's exception."""
    if error.message == _COMPACTED:
        return CompactedError(0)
    if error.message == _FUTURE:
        return FutureRevisionError()
    reason = _REASONS.get(error.message)
    if reason is not None:
        return RefusedError(reason)
    return CodedError(_code(error), error.message or error.code.name)


def unavailable(error: GrpcError, target: str) -> UnavailableError:
    """Return the error for a request that ran out of retries.

    ``error`` is the failure of the last attempt, and ``target`` the endpoint to which that attempt was sent.
    """
    text = error.message or error.code.name
    return UnavailableError(_code(error), text if target in text else f"{target}: {text}")


def _code(error: GrpcError) -> Code:
    return _CODES.get(error.code, Code.UNKNOWN)


def is_transient(error: GrpcError) -> bool:
    """Whether the request may succeed on another member or later."""
    return error.code in _LOST or error.message in _NOT_DONE | _GAVE_UP


def is_unapplied(error: GrpcError) -> bool:
    """Whether the server certainly did not apply the request."""
    return error.is_unprocessed or error.message in _NOT_DONE


def wants_token(error: GrpcError) -> bool:
    """Whether the request was rejected only because of its auth token."""
    return error.message in _TOKEN_REASONS or error.code is Status.UNAUTHENTICATED
