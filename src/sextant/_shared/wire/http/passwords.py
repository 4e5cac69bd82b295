"""Password verification for servers whose clients send their password with every request."""

import asyncio
import contextlib
import hmac
import os
from collections.abc import AsyncIterator, Callable, Hashable, Mapping
from dataclasses import dataclass, field
from typing import Final

import bcrypt

from sextant._shared.foundation.errors import SextantError

MAX_CACHED: Final = 10_000
_THREADS: Final = 2
_MAX_QUEUED: Final = 256


class QueueFullError(SextantError):
    """Too many passwords of one queue wait to be checked."""


@dataclass(slots=True)
class _Queue:
    """The checks of one site. Only those that hold a turn compete with other sites' for the threads."""

    length: int = 0
    turns: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(_THREADS))


def matches_bcrypt(password: bytes, hashed: str) -> bool:
    """Check a password against a bcrypt hash, which covers its first 72 bytes."""
    return bcrypt.checkpw(password[:72], hashed.encode())


class PasswordVerifier:
    """Checks passwords on at most two threads, and caches the correct ones as keyed digests.

    An unknown user takes as long as a wrong password, so timing does not reveal user names.
    """

    def __init__(self, matches: Callable[[bytes, str], bool] = matches_bcrypt) -> None:
        self._matches = matches
        self._key = os.urandom(32)
        self._correct: set[bytes] = set()
        self._threads = asyncio.Semaphore(_THREADS)
        self._queues: dict[Hashable, _Queue] = {}

    async def verify[U](self, hashes: Mapping[U, str], user: U, password: bytes, *, queue: Hashable = None) -> bool:
        """Whether ``password`` is that of ``user``, given ``hashes``, the password hashes by user name.

        The result is False for an unknown user. ``hashes`` may change between calls.
        A server of several sites names a ``queue`` for each. The queues take turns, so guesses at one site do not
        hold up the others.

        Raises:
            QueueFullError: the named ``queue`` is full.

        """
        if not hashes:
            return False
        is_known = user in hashes
        hashed = hashes[user] if is_known else next(iter(hashes.values()))
        digest = hmac.digest(self._key, repr((user, hashed, password)).encode(), "sha256")
        if is_known and digest in self._correct:
            return True
        async with self._turn_in(queue), self._threads:
            try:
                is_correct = await asyncio.to_thread(self._matches, password, hashed) and is_known
            except ValueError:
                if is_known:
                    raise
                return False  # the malformed hash is another user's
        if is_correct:
            if len(self._correct) >= MAX_CACHED:
                self._correct.pop()
            self._correct.add(digest)
        return is_correct

    @contextlib.asynccontextmanager
    async def _turn_in(self, name: Hashable) -> AsyncIterator[None]:
        queue = self._queues.setdefault(name, _Queue())
        if name is not None and queue.length >= _MAX_QUEUED:
            raise QueueFullError(f"{queue.length} passwords wait to be checked")
        queue.length += 1
        try:
            async with queue.turns:
                yield
        finally:
            queue.length -= 1
            if not queue.length:
                del self._queues[name]
