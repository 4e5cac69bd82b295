"""Replays the requests of an etcd WAL on a store, as etcd does on startup."""

import base64
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

from sextant._shared.wire.proto.codec import Fields
from sextant._systems.etcd.auth.access import DOCUMENT, AuthStore, Caller
from sextant._systems.etcd.auth.directory import UsersAndRoles, hash_password
from sextant._systems.etcd.auth.permissions import Permission, PermissionType
from sextant._systems.etcd.embedded import EmbeddedEngine
from sextant._systems.etcd.engine import (
    Alarm,
    CompactedError,
    DeleteRangeRequest,
    FutureRevisionError,
    PutRequest,
    StoreError,
    TxnRequest,
)
from sextant._systems.etcd.errors import CodedError, Reason, RefusedError
from sextant._systems.etcd.etcd_proto import convert

_ACTIVATE: Final = 1


class ReplayError(StoreError):
    """A request that etcd applied cannot be applied to this store."""


async def replay(requests: Iterable[Fields], engine: EmbeddedEngine) -> int:
    """Apply ``requests``, each an ``InternalRaftRequest``, in order; return how many changed something.

    To reproduce etcd's revisions, ``engine`` must hold the contents of etcd's database and have no other writers, no
    quota and a stopped clock, so that no lease expires. Requests that etcd rejected are rejected here too.

    No request may be replayed twice, so the caller must skip those up to the database's consistent index. Before etcd
    3.5, lease grants and revocations, compactions and alarms may be applied without advancing that index; replaying
    them is harmless.

    Raises:
        ReplayError: etcd allowed something that this store does not, so the two would diverge.

    """
    replaying = _Replay(engine)
    count = 0
    for request in requests:
        count += await replaying.carry_out(request)
    return count


class _Replay:
    def __init__(self, engine: EmbeddedEngine) -> None:
        self._engine = engine
        stored = engine.documents.get(DOCUMENT)
        self._access = AuthStore(engine.clock, UsersAndRoles.load(stored) if stored else None)
        self._actions: dict[str, Callable[[Fields, Fields], Awaitable[object]]] = {
            "put": self._put,
            "delete_range": self._delete_range,
            "txn": self._txn,
            "compaction": self._compact,
            "lease_grant": self._grant,
            "lease_revoke": self._revoke,
            "alarm": self._alarm,
        }

    async def carry_out(self, request: Fields) -> bool:
        """Apply one request. Returns False if it is rejected or has no effect.

        Lease checkpoints have no effect, since leases get their full TTL on startup.
        """
        header = request.get("header", {})
        try:
            for name, fields in request.items():
                if name in self._actions and self._is_allowed(name):
                    await self._actions[name](header, fields)
                    return True
                if name in _DIRECTORY_CHANGES:
                    await self._change_directory(header, _DIRECTORY_CHANGES[name], fields)
                    return True
        except CompactedError, FutureRevisionError:
            return False
        except RefusedError as refusal:
            if refusal.reason in _CHECKED_BEFORE:
                raise _differing(refusal) from refusal
            return False
        except CodedError as refusal:
            # with words that etcd does not have
            raise _differing(refusal) from refusal
        return False

    def _is_allowed(self, name: str) -> bool:
        return name == "alarm" or Alarm.CORRUPT not in self._engine.alarms

    async def _put(self, header: Fields, fields: Fields) -> None:
        request = convert.put_request(fields)
        self._require(header, request)
        await self._engine.put(request)

    async def _delete_range(self, header: Fields, fields: Fields) -> None:
        request = convert.delete_range_request(fields)
        self._require(header, request)
        await self._engine.delete_range(request)

    async def _txn(self, header: Fields, fields: Fields) -> None:
        request = convert.txn_request(fields)
        self._require(header, request)
        await self._engine.txn(request)

    def _require(self, header: Fields, request: PutRequest | DeleteRangeRequest | TxnRequest) -> None:
        if self._access.is_enabled:
            self._check_revision(header)
            self._access.require_operation(_caller(header), request, self._engine.keys_of_lease)

    def _check_revision(self, header: Fields) -> None:
        """Reject a request whose auth revision is older than the last change to users and roles."""
        if not header.get("auth_revision"):
            raise RefusedError(Reason.USER_EMPTY)
        if header["auth_revision"] < self._access.directory.revision:
            raise RefusedError(Reason.AUTH_OLD_REVISION)

    async def _compact(self, _: Fields, fields: Fields) -> None:
        await self._engine.compact(fields.get("revision", 0))

    async def _grant(self, _: Fields, fields: Fields) -> None:
        await self._engine.lease_grant(fields.get("TTL", 0), fields["ID"])

    async def _revoke(self, header: Fields, fields: Fields) -> None:
        keys = self._engine.keys_of_lease(fields["ID"])
        if keys and self._access.is_enabled and not self._access.directory.is_admin(header.get("username", "")):
            self._check_revision(header)
            self._access.require_writes(_caller(header), keys)
        await self._engine.lease_revoke(fields["ID"])

    async def _alarm(self, _: Fields, fields: Fields) -> None:
        if fields.get("alarm"):
            await self._engine.set_alarm(Alarm(fields["alarm"]), is_on=fields.get("action") == _ACTIVATE)

    async def _change_directory(
        self, header: Fields, change: Callable[[UsersAndRoles, Fields], None], fields: Fields
    ) -> None:
        self._access.require_admin(_caller(header))
        changed = UsersAndRoles.load(self._access.directory.dump())
        change(changed, fields)
        await self._engine.put_document(DOCUMENT, changed.dump())
        self._access.replace(changed)


# etcd refuses these before they come into its log: what is there was carried out
_CHECKED_BEFORE: Final = frozenset(
    {
        Reason.EMPTY_KEY,
        Reason.VALUE_PROVIDED,
        Reason.LEASE_PROVIDED,
        Reason.TOO_MANY_OPS,
        Reason.DUPLICATE_KEY,
        Reason.REQUEST_TOO_LARGE,
        Reason.STOPPED,
    }
)


def _differing(refusal: StoreError) -> ReplayError:
    return ReplayError(f"etcd has carried out what this store refuses: {refusal}")


def _caller(header: Fields) -> Caller:
    return Caller(common_name=header.get("username", ""))


def _password(fields: Fields) -> bytes:
    """Return the password hash to store. The WAL has the hash, or the plain password before etcd 3.5."""
    if fields.get("options", {}).get("no_password"):
        return b""
    hashed = fields.get("hashedPassword")
    return base64.b64decode(hashed) if hashed else hash_password(fields.get("password", ""))


def _grant_permission(directory: UsersAndRoles, fields: Fields) -> None:
    given = fields.get("perm", {})
    kind = PermissionType(given.get("permType", 0))
    directory.grant_permission(
        fields.get("name", ""), Permission(kind, given.get("key", b""), given.get("range_end", b""))
    )


_DIRECTORY_CHANGES: Final[dict[str, Callable[[UsersAndRoles, Fields], None]]] = {
    "auth_enable": lambda directory, _: directory.enable(),
    "auth_disable": lambda directory, _: directory.disable(),
    "auth_user_add": lambda directory, fields: directory.add_user(fields.get("name", ""), _password(fields)),
    "auth_user_delete": lambda directory, fields: directory.delete_user(fields.get("name", "")),
    "auth_user_change_password": lambda directory, fields: directory.change_password(
        fields.get("name", ""), _password(fields)
    ),
    "auth_user_grant_role": lambda directory, fields: directory.grant_role(
        fields.get("user", ""), fields.get("role", "")
    ),
    "auth_user_revoke_role": lambda directory, fields: directory.revoke_role(
        fields.get("name", ""), fields.get("role", "")
    ),
    "auth_role_add": lambda directory, fields: directory.add_role(fields.get("name", "")),
    "auth_role_delete": lambda directory, fields: directory.delete_role(fields.get("role", "")),
    "auth_role_grant_permission": _grant_permission,
    "auth_role_revoke_permission": lambda directory, fields: directory.revoke_permission(
        fields.get("role", ""), fields.get("key", b""), fields.get("range_end", b"")
    ),
}
