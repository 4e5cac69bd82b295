"""Authentication and authorization of every request, over gRPC and JSON alike."""

import asyncio
import secrets
import string
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from sextant._shared.foundation.clock import Clock
from sextant._systems.etcd.auth.directory import DUMMY_PASSWORD_HASH, UsersAndRoles, is_password
from sextant._systems.etcd.auth.permissions import UserPermissions
from sextant._systems.etcd.engine import DeleteRangeRequest, Operation, PutRequest, RangeRequest, TxnRequest
from sextant._systems.etcd.errors import Reason, RefusedError

TOKEN_SECONDS = 300.0
TOKEN_LETTERS = 16
DOCUMENT = "auth"


@dataclass(frozen=True, slots=True)
class Caller:
    """A request's credentials: a token, or the common name of a verified client certificate."""

    token: str = ""
    common_name: str = ""


class AuthStore:
    """The auth store: the active users and roles, and the issued tokens. Tokens do not survive a restart."""

    def __init__(
        self, clock: Clock, directory: UsersAndRoles | None = None, token_seconds: float = TOKEN_SECONDS
    ) -> None:
        self._clock = clock
        self._token_seconds = token_seconds
        self.directory = directory or UsersAndRoles()
        self._tokens: dict[str, tuple[str, float]] = {}
        self._count = 0
        self._permitted: dict[str, UserPermissions] = {}
        self._permitted_at = 0

    @property
    def is_enabled(self) -> bool:
        return self.directory.is_enabled

    def replace(self, directory: UsersAndRoles) -> None:
        """Switch to ``directory``, a new set of users and roles.

        Tokens of deleted users and of users with a new password are revoked.
        """
        before, self.directory = self.directory, directory
        for token, (name, _) in list(self._tokens.items()):
            old, new = before.users.get(name), directory.users.get(name)
            if not directory.is_enabled or old is None or new is None or old.password != new.password:
                del self._tokens[token]

    # who

    async def authenticate(self, name: str, password: str) -> str:
        """Check a user's password and return a new token."""
        if not self.is_enabled:
            raise RefusedError(Reason.AUTH_NOT_ENABLED)
        while True:
            user, revision = self.directory.users.get(name), self.directory.revision
            # an unknown user costs as much time as a wrong password
            kept = user.password if user is not None and user.password else DUMMY_PASSWORD_HASH
            is_right = await asyncio.to_thread(is_password, password, kept)
            if user is None or not user.password or not is_right:
                raise RefusedError(Reason.AUTH_FAILED)
            if revision == self.directory.revision:
                return self._assign(name)

    def _assign(self, name: str) -> str:
        self._count += 1
        letters = "".join(secrets.choice(string.ascii_letters) for _ in range(TOKEN_LETTERS))
        token = f"{letters}.{self._count}"
        now = self._clock.monotonic()
        self._tokens = {known: value for known, value in self._tokens.items() if value[1] > now}
        self._tokens[token] = (name, now + self._token_seconds)
        return token

    def name_of(self, caller: Caller) -> str:
        """Return the caller's user name, or "" if anonymous.

        Raises:
            RefusedError: the token is invalid or expired.

        """
        if not caller.token:
            return caller.common_name
        token = caller.token.removeprefix("Bearer ")
        name, until = self._tokens.get(token, ("", 0.0))
        now = self._clock.monotonic()
        if not name or until <= now:
            self._tokens.pop(token, None)
            raise RefusedError(Reason.INVALID_AUTH_TOKEN)
        self._tokens[token] = (name, now + self._token_seconds)
        return name

    # whether

    def require_somebody(self, caller: Caller) -> None:
        if self.is_enabled and not self.name_of(caller):
            raise RefusedError(Reason.USER_EMPTY)

    def require_admin(self, caller: Caller) -> None:
        if not self.is_enabled:
            return
        name = self.name_of(caller)
        if not name:
            raise RefusedError(Reason.USER_EMPTY)
        self.directory.user(name)
        if not self.directory.is_admin(name):
            raise RefusedError(Reason.PERMISSION_DENIED)

    def require_admin_or(self, caller: Caller, is_own: Callable[[str], bool]) -> None:
        """Authorize a request that an administrator may make for anyone, and other users only for themselves.

        ``is_own`` gets the caller's user name and returns whether the request concerns that user. Nothing is checked
        while authentication is disabled.
        """
        if self.is_enabled:
            name = self.name_of(caller)
            if not (name and is_own(name)):
                self.require_admin(caller)

    def require_operation(
        self, caller: Caller, request: Operation, keys_of_lease: Callable[[int], Iterable[bytes]]
    ) -> None:
        """Check the caller's permission for every key that ``request`` reads or writes, and raise if one is missing.

        To attach a key to a lease, the caller also needs write permission for the lease's other keys, which
        ``keys_of_lease`` returns for a lease id.
        """
        if self.is_enabled:
            self._require(self.name_of(caller), request, keys_of_lease)

    def require_read(self, caller: Caller, key: bytes, range_end: bytes = b"") -> None:
        if self.is_enabled:
            self._check(self.name_of(caller), key, range_end, is_write=False)

    def require_reads(self, caller: Caller, keys: Iterable[bytes]) -> None:
        for key in keys:
            self.require_read(caller, key)

    def require_writes(self, caller: Caller, keys: Iterable[bytes]) -> None:
        if self.is_enabled:
            name = self.name_of(caller)
            for key in keys:
                self._check(name, key, b"", is_write=True)

    def _require(self, name: str, request: Operation, keys_of_lease: Callable[[int], Iterable[bytes]]) -> None:
        if isinstance(request, RangeRequest):
            self._check(name, request.key, request.range_end, is_write=False)
        elif isinstance(request, TxnRequest):
            for compare in request.compare:
                self._check(name, compare.key, compare.range_end, is_write=False)
            for operation in (*request.success, *request.failure):
                self._require(name, operation, keys_of_lease)
        else:
            range_end = request.range_end if isinstance(request, DeleteRangeRequest) else b""
            self._check(name, request.key, range_end, is_write=True)
            if isinstance(request, PutRequest) and request.lease and not self.directory.is_admin(name):
                for key in keys_of_lease(request.lease):
                    self._check(name, key, b"", is_write=True)
            if request.prev_kv:
                self._check(name, request.key, range_end, is_write=False)

    def _check(self, name: str, key: bytes, range_end: bytes, *, is_write: bool) -> None:
        if not name:
            raise RefusedError(Reason.USER_EMPTY)
        if self.directory.is_admin(name):
            return
        permitted = self._permitted_to(name)
        ranges = permitted.writes if is_write else permitted.reads
        if not ranges.contains(key, range_end):
            raise RefusedError(Reason.PERMISSION_DENIED)

    def _permitted_to(self, name: str) -> UserPermissions:
        if self._permitted_at != self.directory.revision:
            self._permitted.clear()
            self._permitted_at = self.directory.revision
        found = self._permitted.get(name)
        if found is None:
            found = self._permitted[name] = self.directory.permitted(name)
        return found
