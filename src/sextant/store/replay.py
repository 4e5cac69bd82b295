"""Carrying out the requests of an etcd's log on a store of our own, as etcd does when it starts."""

import base64
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

from sextant.store.auth.access import DOCUMENT, Access, Caller
from sextant.store.auth.directory import Directory, hash_password
from sextant.store.auth.permissions import Permission, PermissionType
from sextant.store.embedded import EmbeddedEngine
from sextant.store.engine import (
    Alarm,
    CompactedError,
    DeleteRangeRequest,
    FutureRevisionError,
    PutRequest,
    StoreError,
    TxnRequest,
)
from sextant.store.errors import CodedError, Reason, RefusedError
from sextant.store.etcd_proto import convert
from sextant.store.mvcc import MAX_SUB
from sextant.wire.proto.codec import Fields

_ACTIVATE: Final = 1


class ReplayError(StoreError):
    """A request that etcd has carried out cannot be carried out here."""


async def replay(requests: Iterable[Fields], engine: EmbeddedEngine) -> int:
    """Carry out ``requests``, each an ``InternalRaftRequest``, in order; return how many changed something.

    Revisions come out as etcd gave them. So ``engine`` must hold what etcd's database held, must have nobody else who writes, no
    quota, and a clock that stands still, lest a lease runs out in between. What etcd refused is refused here, and changes nothing.

    No request may come twice: a put would take another revision. The database says up to which index it has everything, in the
    transaction that also holds the last change; whoever reads the log leaves out what is not after that. Only grants and
    revocations of leases, compactions and alarms may be in the database of an etcd before 3.5 without being counted; those are
    refused the second time, or change nothing.

    Raises:
        ReplayError: etcd allows what this store does not, so that they would differ from here on.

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
        self._access = Access(engine.clock, Directory.load(stored) if stored else None)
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
        """Return False for what was refused, or changes nothing by its nature.

        Among the latter are notes of how much time leases have left: after a start they get their full time again.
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
        except (CompactedError, FutureRevisionError):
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
        """Refuse what was asked for before the last change of users and roles: permissions may have been others."""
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
        if len(keys) > MAX_SUB:
            # they would go in several revisions
            raise RefusedError(Reason.TOO_MANY_OPS)
        if keys and self._access.is_enabled and not self._access.directory.is_admin(header.get("username", "")):
            self._check_revision(header)
            self._access.require_writes(_caller(header), keys)
        await self._engine.lease_revoke(fields["ID"])

    async def _alarm(self, _: Fields, fields: Fields) -> None:
        if fields.get("alarm"):
            await self._engine.set_alarm(Alarm(fields["alarm"]), is_on=fields.get("action") == _ACTIVATE)

    async def _change_directory(
        self, header: Fields, change: Callable[[Directory, Fields], None], fields: Fields
    ) -> None:
        self._access.require_admin(_caller(header))
        changed = Directory.load(self._access.directory.dump())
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
    """Return what to keep of a password, of which etcd's log has the hash, or itself before etcd 3.5."""
    if fields.get("options", {}).get("no_password"):
        return b""
    hashed = fields.get("hashedPassword")
    return base64.b64decode(hashed) if hashed else hash_password(fields.get("password", ""))


def _grant_permission(directory: Directory, fields: Fields) -> None:
    given = fields.get("perm", {})
    kind = PermissionType(given.get("permType", 0))
    directory.grant_permission(
        fields.get("name", ""), Permission(kind, given.get("key", b""), given.get("range_end", b""))
    )


_DIRECTORY_CHANGES: Final[dict[str, Callable[[Directory, Fields], None]]] = {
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
