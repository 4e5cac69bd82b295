"""Request validation: etcd's checks, in etcd's order."""

from collections.abc import Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from typing import Final

from sextant._systems.etcd.engine import (
    DeleteRangeRequest,
    Operation,
    PutRequest,
    RangeRequest,
    TxnRequest,
    WatchRequest,
)
from sextant._systems.etcd.errors import Reason, RefusedError
from sextant._systems.etcd.ranges import TO_THE_END, KeyRanges

MAX_TXN_OPS: Final = 128
# operations other than puts in a transaction and those nested in it, for every MAX_TXN_OPS that a branch may have
MAX_NESTED_OPS: Final = 4096
MAX_REQUEST_BYTES: Final = 1536 * 1024


@dataclass(frozen=True, slots=True)
class RequestLimits:
    """The limits on request size."""

    max_txn_ops: int = MAX_TXN_OPS
    max_request_bytes: int = MAX_REQUEST_BYTES


def check_range(request: RangeRequest | DeleteRangeRequest) -> None:
    if not request.key:
        raise RefusedError(Reason.EMPTY_KEY)


def check_watch(request: WatchRequest) -> None:
    if not request.key:
        raise RefusedError(Reason.EMPTY_KEY)
    if request.range_end and request.range_end != TO_THE_END and request.key >= request.range_end:
        raise RefusedError(Reason.EMPTY_WATCH_RANGE)


def check_put(request: PutRequest) -> None:
    if not request.key:
        raise RefusedError(Reason.EMPTY_KEY)
    if request.ignore_value and request.value:
        raise RefusedError(Reason.VALUE_PROVIDED)
    if request.ignore_lease and request.lease:
        raise RefusedError(Reason.LEASE_PROVIDED)


def check_txn(request: TxnRequest, max_ops: int) -> None:
    """Validate the sizes and keys of a transaction and its nested ones, and that no key is written twice.

    As in etcd, a nested transaction may delete a key that an earlier nested one has put.

    ``max_ops`` limits the compares and the operations of each branch, like etcd's ``--max-txn-ops``. It is stricter
    than etcd in two ways: a put inside an open-ended delete range is rejected, and the total number of operations in
    nested transactions, other than puts, is bounded.
    """
    if _check_ops(request, max_ops) > max(max_ops, MAX_TXN_OPS) * MAX_NESTED_OPS // MAX_TXN_OPS:
        raise RefusedError(Reason.TOO_MANY_OPS)
    _check_writes(request.success)
    _check_writes(request.failure)


def _check_ops(request: TxnRequest, max_ops: int) -> int:
    """Validate a transaction's operation counts and return the total without puts, including nested transactions."""
    largest = max(len(request.compare), len(request.success), len(request.failure))
    if largest > max_ops:
        raise RefusedError(Reason.TOO_MANY_OPS)
    if not all(compare.key for compare in request.compare):
        raise RefusedError(Reason.EMPTY_KEY)
    count = len(request.success) + len(request.failure)
    for operation in (*request.success, *request.failure):
        if isinstance(operation, TxnRequest):
            count += _check_ops(operation, max_ops - largest)
        elif isinstance(operation, PutRequest):
            check_put(operation)
            count -= 1  # its cost is bounded by the size of the request
        else:
            check_range(operation)
    return count


@dataclass(slots=True)
class _Writes:
    """The write set of one transaction branch: the keys that it may put and the ranges that it may delete."""

    puts: set[bytes] = field(default_factory=set)
    deletes: KeyRanges = field(default_factory=KeyRanges)

    def add_puts(self, keys: set[bytes], allowed: AbstractSet[bytes] = frozenset()) -> None:
        """Add ``keys`` to the keys that are put; raise etcd's duplicate key error if one is already put or deleted.

        Keys in ``allowed`` may be put again, because their other put is in a mutually exclusive branch.
        """
        if (self.puts & keys) - allowed or any(self.deletes.contains(key) for key in keys):
            raise RefusedError(Reason.DUPLICATE_KEY)
        self.puts |= keys


def _check_writes(operations: Sequence[Operation]) -> _Writes:
    writes = _Writes()
    plain = [operation.key for operation in operations if isinstance(operation, PutRequest)]
    if len(plain) == len(operations):
        writes.puts = set(plain)
        if len(writes.puts) != len(plain):
            raise RefusedError(Reason.DUPLICATE_KEY)
        return writes
    for operation in operations:
        if isinstance(operation, DeleteRangeRequest):
            writes.deletes.add(operation.key, operation.range_end)
    for operation in operations:
        if isinstance(operation, TxnRequest):
            success, failure = _check_writes(operation.success), _check_writes(operation.failure)
            writes.add_puts(success.puts)
            writes.add_puts(failure.puts, allowed=success.puts)
            for key, range_end in (*success.deletes, *failure.deletes):
                writes.deletes.add(key, range_end)
    for operation in operations:
        if isinstance(operation, PutRequest):
            writes.add_puts({operation.key})
    return writes


def request_size(operation: Operation) -> int:
    """Return the size of a request's keys and values, which approximates its encoded size."""
    if isinstance(operation, PutRequest):
        return len(operation.key) + len(operation.value) + 16
    if isinstance(operation, TxnRequest):
        compares = sum(len(compare.key) + 16 for compare in operation.compare)
        return compares + sum(request_size(inner) for inner in (*operation.success, *operation.failure))
    return len(operation.key) + len(operation.range_end) + 16
