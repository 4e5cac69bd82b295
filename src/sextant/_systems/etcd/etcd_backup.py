"""Converts a whole store to and from an etcd backend database (``member/snap/db``).

An etcd snapshot is a copy of that file. Keys with their uncompacted history, leases, users and roles are converted in
both directions. Alarms and members are dropped; etcd's tools drop members too. See etcd's server/storage/schema for the
buckets.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from struct import Struct
from struct import error as StructError  # noqa: N812 - a class
from typing import BinaryIO, Final

from sextant._shared.foundation.formats.bbolt import Database, DatabaseError, write_database
from sextant._shared.wire.proto.codec import Fields, ProtoError
from sextant._systems.etcd.auth.access import DOCUMENT
from sextant._systems.etcd.auth.directory import User, UsersAndRoles
from sextant._systems.etcd.auth.permissions import Permission, PermissionType
from sextant._systems.etcd.disk.ledger import new_identity
from sextant._systems.etcd.etcd_proto.messages import SCHEMA
from sextant._systems.etcd.hashing import etcd_change
from sextant._systems.etcd.log import FILLER_KEY, PUT, TOMBSTONE, Contents, Row
from sextant._systems.etcd.mvcc import EMPTY_REVISION, revision_of, row_id, sub_of

_REVISION: Final = Struct(">QcQ")
_NUMBER: Final = Struct(">Q")
_LEASE: Final = Struct(">q")
_COMPACTIONS: Final = (b"finishedCompactRev", b"scheduledCompactRev")
_UNUSED_BUCKETS: Final = (b"alarm", b"cluster", b"members", b"members_removed")


# writing


def write_backup(file: BinaryIO, contents: Contents) -> None:
    """Write the store's contents to an empty file, as an etcd backend database."""
    compacted = contents.meta.get("compact_revision", 0)
    directory = UsersAndRoles.load(contents.documents[DOCUMENT]) if DOCUMENT in contents.documents else UsersAndRoles()
    write_database(
        file,
        {
            **dict.fromkeys(_UNUSED_BUCKETS, ()),
            b"key": map(etcd_change, left_by_compaction(contents.rows, compacted)),
            b"meta": [(name, _REVISION.pack(compacted, b"_", 0)) for name in _COMPACTIONS if compacted],
            b"lease": sorted(_lease(lease, ttl) for lease, ttl in contents.leases.items()),
            b"auth": [
                (b"authEnabled", bytes([directory.is_enabled])),
                (b"authRevision", _NUMBER.pack(directory.revision)),
            ],
            b"authUsers": sorted(_user(name, user) for name, user in directory.users.items()),
            b"authRoles": sorted(_role(name, permissions) for name, permissions in directory.roles.items()),
        },
    )


def left_by_compaction(rows: Callable[[], Iterable[Row]], revision: int) -> Iterator[Row]:
    """Yield the log rows that survive a compaction at ``revision``.

    These are all rows from that revision on, and the last earlier row of each live key. ``rows`` is called twice, and
    must yield all rows in revision order each time.
    """
    newest: dict[bytes, int] = {}
    for row in rows():
        if row.revision > revision:
            break
        newest[row.key] = row.id
    remaining = iter(rows())
    for row in remaining:
        changed = revision_of(row.id)
        if changed > revision:
            yield row
            yield from remaining
        elif newest.get(row.key) == row.id and (row.kind == PUT or changed == revision):
            yield row


def _lease(lease: int, ttl: int) -> tuple[bytes, bytes]:
    return _LEASE.pack(lease), SCHEMA["Lease"].encode({"ID": lease, "TTL": ttl})


def _user(name: str, user: User) -> tuple[bytes, bytes]:
    key = name.encode()
    options = {"no_password": not user.password}
    return key, SCHEMA["User"].encode({"name": key, "password": user.password, "roles": user.roles, "options": options})


def _role(name: str, permissions: Iterable[Permission]) -> tuple[bytes, bytes]:
    key = name.encode()
    granted = [{"permType": item.type.value, "key": item.key, "range_end": item.range_end} for item in permissions]
    return key, SCHEMA["Role"].encode({"name": key, "keyPermission": granted})


# reading


def read_backup(path: Path) -> Contents:
    """Read an etcd backend database. The contents get new cluster and member ids.

    Raises:
        DatabaseError: it is damaged or has unsupported contents; iterating ``rows`` may raise it too.

    """
    database = Database(path)
    with _translated(path):
        meta = dict(database.items(b"meta"))
        compacted = max(_REVISION.unpack(meta[name])[0] if name in meta else 0 for name in _COMPACTIONS)
        leases = [SCHEMA["Lease"].decode(value) for _, value in database.items(b"lease")]
        return Contents(
            new_identity() | {"compact_revision": compacted},
            {lease["ID"]: lease.get("TTL", 0) for lease in leases},
            {DOCUMENT: _directory(database).dump()},
            lambda: _filled(_rows(path, database), compacted),
        )


def _rows(path: Path, database: Database) -> Iterator[Row]:
    for place, value in database.items(b"key"):
        with _translated(path):
            revision, _, sub = _REVISION.unpack_from(place)
            fields = SCHEMA["KeyValue"].decode(value)
        # a key is only missing where etcd's tools have moved the revision on
        is_deleted = len(place) > _REVISION.size or "key" not in fields
        number, key = row_id(revision, sub), fields.get("key", FILLER_KEY)
        if is_deleted:
            yield Row(number, key, b"", 0, 0, 0, TOMBSTONE)
        else:
            created, version = fields.get("create_revision", 0), fields.get("version", 0)
            yield Row(number, key, fields.get("value", b""), created, version, fields.get("lease", 0), PUT)


def _filled(rows: Iterable[Row], compacted: int) -> Iterator[Row]:
    """Yield ``rows``, adding placeholder rows where etcd dropped changes from the revision ``compacted``.

    The placeholders are needed because recovery treats a gap in the row ids as corruption.
    """
    if compacted <= EMPTY_REVISION:
        yield from rows
        return
    next_sub = 0
    for row in rows:
        if row.revision == compacted:
            yield from (_filler(row_id(compacted, sub)) for sub in range(next_sub, sub_of(row.id)))
            next_sub = sub_of(row.id) + 1
        elif row.revision > compacted and not next_sub:
            yield _filler(row_id(compacted, 0))
            next_sub = 1
        yield row
    if not next_sub:
        yield _filler(row_id(compacted, 0))


def _filler(number: int) -> Row:
    return Row(number, FILLER_KEY, b"", 0, 0, 0, TOMBSTONE)


def _directory(database: Database) -> UsersAndRoles:
    settings = dict(database.items(b"auth"))
    users = [SCHEMA["User"].decode(value) for _, value in database.items(b"authUsers")]
    roles = [SCHEMA["Role"].decode(value) for _, value in database.items(b"authRoles")]
    return UsersAndRoles(
        settings.get(b"authEnabled") == b"\x01",
        int.from_bytes(settings.get(b"authRevision", b"\x01")),
        {user["name"].decode(): User(user.get("password", b""), user.get("roles", [])) for user in users},
        {role["name"].decode(): [_permission(item) for item in role.get("keyPermission", [])] for role in roles},
    )


def _permission(fields: Fields) -> Permission:
    return Permission(PermissionType(fields.get("permType", 0)), fields.get("key", b""), fields.get("range_end", b""))


@contextmanager
def _translated(path: Path) -> Iterator[None]:
    try:
        yield
    except (KeyError, ValueError, ProtoError, StructError) as exc:
        raise DatabaseError(f"{path} does not hold what an etcd database holds: {exc}") from exc
