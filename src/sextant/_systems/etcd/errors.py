"""etcd's error texts and gRPC codes in one table: clients match on both.

Verified against the texts of etcd's ``api/v3rpc/rpctypes`` package.
"""

from enum import Enum, IntEnum

from sextant._systems.etcd.engine import CompactedError, FutureRevisionError, StoreError, WatchClosedError


class Code(IntEnum):
    """gRPC status codes, as far as the store uses them."""

    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    DATA_LOSS = 15
    UNAUTHENTICATED = 16


class Reason(Enum):
    """The reason for rejecting a request: a gRPC code and etcd's message."""

    EMPTY_KEY = (Code.INVALID_ARGUMENT, "etcdserver: key is not provided")
    KEY_NOT_FOUND = (Code.INVALID_ARGUMENT, "etcdserver: key not found")
    VALUE_PROVIDED = (Code.INVALID_ARGUMENT, "etcdserver: value is provided")
    LEASE_PROVIDED = (Code.INVALID_ARGUMENT, "etcdserver: lease is provided")
    TOO_MANY_OPS = (Code.INVALID_ARGUMENT, "etcdserver: too many operations in txn request")
    DUPLICATE_KEY = (Code.INVALID_ARGUMENT, "etcdserver: duplicate key given in txn request")
    EMPTY_WATCH_RANGE = (Code.INVALID_ARGUMENT, "mvcc: watcher range is empty")
    INVALID_SORT_OPTION = (Code.INVALID_ARGUMENT, "etcdserver: invalid sort option")
    NO_SPACE = (Code.RESOURCE_EXHAUSTED, "etcdserver: mvcc: database space exceeded")
    LEASE_NOT_FOUND = (Code.NOT_FOUND, "etcdserver: requested lease not found")
    LEASE_EXISTS = (Code.FAILED_PRECONDITION, "etcdserver: lease already exists")
    LEASE_TTL_TOO_LARGE = (Code.OUT_OF_RANGE, "etcdserver: too large lease TTL")
    REQUEST_TOO_LARGE = (Code.INVALID_ARGUMENT, "etcdserver: request is too large")
    TOO_MANY_REQUESTS = (Code.RESOURCE_EXHAUSTED, "etcdserver: too many requests")
    MEMBER_NOT_FOUND = (Code.NOT_FOUND, "etcdserver: member not found")
    ROOT_USER_MISSING = (Code.FAILED_PRECONDITION, "etcdserver: root user does not exist")
    ROOT_ROLE_MISSING = (Code.FAILED_PRECONDITION, "etcdserver: root user does not have root role")
    USER_EXISTS = (Code.FAILED_PRECONDITION, "etcdserver: user name already exists")
    USER_EMPTY = (Code.INVALID_ARGUMENT, "etcdserver: user name is empty")
    USER_NOT_FOUND = (Code.FAILED_PRECONDITION, "etcdserver: user name not found")
    ROLE_EXISTS = (Code.FAILED_PRECONDITION, "etcdserver: role name already exists")
    ROLE_NOT_FOUND = (Code.FAILED_PRECONDITION, "etcdserver: role name not found")
    ROLE_EMPTY = (Code.INVALID_ARGUMENT, "etcdserver: role name is empty")
    AUTH_FAILED = (Code.INVALID_ARGUMENT, "etcdserver: authentication failed, invalid user ID or password")
    PERMISSION_NOT_GIVEN = (Code.INVALID_ARGUMENT, "etcdserver: permission not given")
    PERMISSION_DENIED = (Code.PERMISSION_DENIED, "etcdserver: permission denied")
    ROLE_NOT_GRANTED = (Code.FAILED_PRECONDITION, "etcdserver: role is not granted to the user")
    PERMISSION_NOT_GRANTED = (Code.FAILED_PRECONDITION, "etcdserver: permission is not granted to the role")
    AUTH_NOT_ENABLED = (Code.FAILED_PRECONDITION, "etcdserver: authentication is not enabled")
    INVALID_AUTH_TOKEN = (Code.UNAUTHENTICATED, "etcdserver: invalid auth token")
    INVALID_AUTH_MGMT = (Code.INVALID_ARGUMENT, "etcdserver: invalid auth management")
    AUTH_OLD_REVISION = (Code.INVALID_ARGUMENT, "etcdserver: revision of auth store is old")
    NO_LEADER = (Code.UNAVAILABLE, "etcdserver: no leader")
    NOT_LEADER = (Code.FAILED_PRECONDITION, "etcdserver: not leader")
    TIMEOUT = (Code.UNAVAILABLE, "etcdserver: request timed out")
    BAD_TRANSFEREE = (Code.FAILED_PRECONDITION, "etcdserver: bad leader transferee")
    STOPPED = (Code.UNAVAILABLE, "etcdserver: server stopped")
    CORRUPT = (Code.DATA_LOSS, "etcdserver: corrupt cluster")

    @property
    def code(self) -> Code:
        return self.value[0]

    @property
    def text(self) -> str:
        return self.value[1]


class RefusedError(StoreError):
    """The request was refused and changed nothing."""

    def __init__(self, reason: Reason) -> None:
        super().__init__(reason.text)
        self.reason = reason


class CodedError(StoreError):
    """A rejection whose code and message are not in the table of known etcd errors."""

    def __init__(self, code: Code, text: str) -> None:
        super().__init__(text)
        self.code = code


class LogFailedError(StoreError):
    """The log could not be written: whether the failed writes are in it is known only after the store is reopened."""

    def __init__(self, cause: str) -> None:
        super().__init__(f"etcdserver: the log could not be written ({cause}); the store must be reopened")


class DiskFullError(Exception):
    """The disk is full. The message names the file that could not grow."""


class CorruptLogError(StoreError):
    """The log on disk is damaged or of an unknown version; nothing of it is served."""


def code_of(error: StoreError) -> Code:
    """Return the gRPC code that etcd gives for ``error``."""
    if isinstance(error, RefusedError):
        return error.reason.code
    if isinstance(error, CodedError):
        return error.code
    if isinstance(error, CompactedError | FutureRevisionError):
        return Code.OUT_OF_RANGE
    if isinstance(error, CorruptLogError):
        return Code.DATA_LOSS
    if isinstance(error, WatchClosedError | LogFailedError):
        return Code.UNAVAILABLE
    return Code.INTERNAL
