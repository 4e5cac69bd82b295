"""Overrides of WASI preview 1 calls, so that plug-ins can neither sleep nor print without limit."""

import struct
from collections.abc import Callable, Iterator
from typing import Any, Protocol

from sextant._shared.wasm.engine import engine
from sextant._shared.wasm.memory import Memory

MODULE = "wasi_snapshot_preview1"
PRINTED_BYTES = 1024
MAX_ENTRIES = 1024
_BAD_FILE, _INVALID = 8, 28
_SIZE, _PIECE = struct.Struct("<I"), struct.Struct("<II")
_SUBSCRIPTION, _EVENT = struct.Struct("<QB39x"), struct.Struct("<Q2xB21x")


class _Caller(Protocol):
    memory: Memory

    def put_out(self, file: int, data: bytes, /) -> None: ...

    def take_in(self, size: int, /) -> bytes: ...


def _buffers(memory: Memory, pieces: int, count: int) -> Iterator[tuple[int, int]]:
    """Yield the address and size of each buffer in the iovec array of a WASI read or write call.

    The array is at the guest address ``pieces`` and has ``count`` entries.
    """
    return _PIECE.iter_unpack(memory.read(pieces, min(count, MAX_ENTRIES) * _PIECE.size))


def _fd_write(guest: _Caller, file: int, pieces: int, count: int, written: int) -> int:
    if file not in (1, 2):
        return _BAD_FILE
    data = b"".join(guest.memory.read(*piece) for piece in _buffers(guest.memory, pieces, count))
    guest.put_out(file, data)
    guest.memory.write(written, _SIZE.pack(len(data)))
    return 0


def _fd_read(guest: _Caller, file: int, pieces: int, count: int, read: int) -> int:
    if file:
        return _BAD_FILE
    total = 0
    for address, size in _buffers(guest.memory, pieces, count):
        guest.memory.write(address, data := guest.take_in(size))
        total += len(data)
    guest.memory.write(read, _SIZE.pack(total))
    return 0


def _poll_oneoff(guest: _Caller, subscriptions: int, events: int, count: int, happened: int) -> int:
    """Implement WASI's ``poll_oneoff`` by reporting all subscribed events at once, and return the WASI error code.

    A real sleep would block the thread past the guest's deadline. ``subscriptions``, ``events`` and ``happened`` are
    guest addresses: of ``count`` subscriptions, of the resulting events, and of their number.
    """
    if not 0 < count <= MAX_ENTRIES:
        return _INVALID
    listed = guest.memory.read(subscriptions, count * _SUBSCRIPTION.size)
    guest.memory.write(
        events, b"".join(_EVENT.pack(*subscription) for subscription in _SUBSCRIPTION.iter_unpack(listed))
    )
    guest.memory.write(happened, _SIZE.pack(count))
    return 0


REPLACED: dict[str, Callable[..., int | None]] = {
    "fd_read": _fd_read,
    "fd_write": _fd_write,
    "poll_oneoff": _poll_oneoff,
}


def run_to_exit(main: Callable[[Any], object], store: Any) -> None:
    """Run a module's start function, treating ``proc_exit(0)`` as a normal return.

    Some toolchains exit that way and still expect their exports to be called afterwards.
    """
    try:
        main(store)
    except engine().library.ExitTrap as exit_:
        if exit_.code:
            raise
