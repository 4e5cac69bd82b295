"""Password verification for servers whose clients send their password with every request."""

import asyncio
import hmac
import os
from collections.abc import Callable, Mapping
from typing import Final, TypeVar

import bcrypt

U = TypeVar("U")
MAX_CACHED: Final = 10_000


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
        self._threads = asyncio.Semaphore(2)

    async def verify(self, hashes: Mapping[U, str], user: U, password: bytes) -> bool:
        """Whether ``password`` is that of ``user``, given ``hashes``, the password hashes by user name.

        The result is False for an unknown user. ``hashes`` may change between calls.
        """
        if not hashes:
            return False
        is_known = user in hashes
        hashed = hashes[user] if is_known else next(iter(hashes.values()))
        digest = hmac.digest(self._key, repr((user, hashed, password)).encode(), "sha256")
        if is_known and digest in self._correct:
            return True
        async with self._threads:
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
