"""Migration with users and roles, which are outside the key space.

etcd's API neither returns nor accepts password hashes. So they are read from a snapshot, and a server that is migrated
to must already have the users that log in with a password.
"""

import tempfile
from collections.abc import Callable
from pathlib import Path

from sextant._systems.etcd.auth.access import DOCUMENT
from sextant._systems.etcd.auth.directory import UsersAndRoles
from sextant._systems.etcd.embedded import EmbeddedEngine
from sextant._systems.etcd.engine import RangeRequest
from sextant._systems.etcd.errors import Code, CodedError
from sextant._systems.etcd.etcd_backup import read_backup
from sextant._systems.etcd.etcd_client import EtcdClient
from sextant._systems.etcd.migration import FIRST_KEY, MigrationError, MigrationResult, migrate
from sextant._systems.etcd.ranges import TO_THE_END

type Store = EmbeddedEngine | EtcdClient


async def migrate_with_users(
    source: Store, target: Store, warn: Callable[[str], None]
) -> tuple[MigrationResult, UsersAndRoles]:
    """Copy keys, leases, users and roles, and return what was copied.

    Raises:
        MigrationError: the target could not be protected as the source is; nothing has been copied.

    """
    access = await _read(source)
    if not (access.users or access.roles):
        return await migrate(source, target), access
    if isinstance(target, EmbeddedEngine):
        present = await _read(target)
        if present.users or present.roles:
            raise MigrationError("the target store is not empty: it has users or roles")
        if (await target.range(RangeRequest(FIRST_KEY, TO_THE_END, count_only=True))).count:
            raise MigrationError("the target store is not empty")
        await target.put_document(DOCUMENT, access.dump())  # first, so that an interrupted copy is protected too
        return await migrate(source, target), access
    known = set(await target.users())
    missing = sorted(name for name, user in access.users.items() if user.password and name not in known)
    if missing and access.is_enabled:
        raise MigrationError(
            f"the source has authentication on, and passwords cannot be copied to a server: first add the users "
            f"{', '.join(missing)} to the target with 'sextant store user add'"
        )
    for name in missing:
        warn(f"the user {name} is left out, since a password cannot be copied to a server")
        del access.users[name]
    result = await migrate(source, target)
    await _grant(target, access)
    return result, access


async def _read(store: Store) -> UsersAndRoles:
    if isinstance(store, EmbeddedEngine):
        document = store.documents.get(DOCUMENT)
        return UsersAndRoles.load(document) if document else UsersAndRoles()
    if not await _has_users_or_roles(store):
        return UsersAndRoles()
    with tempfile.NamedTemporaryFile(prefix="sextant-migrate-") as file:
        async for chunk in store.snapshot():
            file.write(chunk)
        file.flush()
        return UsersAndRoles.load(read_backup(Path(file.name)).documents[DOCUMENT])


async def _has_users_or_roles(server: EtcdClient) -> bool:
    try:
        return bool(await server.users() or await server.roles())
    except CodedError as error:
        if error.code is not Code.UNIMPLEMENTED:  # a server with only a part of etcd's API
            raise
        return False


async def _grant(server: EtcdClient, access: UsersAndRoles) -> None:
    for role in access.roles.keys() - set(await server.roles()):
        await server.role_add(role)
    for role, permissions in access.roles.items():
        for permission in permissions:
            await server.role_grant_permission(role, permission)
    for name in access.users.keys() - set(await server.users()):
        await server.user_add(name, no_password=True)
    for name, user in access.users.items():
        for role in user.roles:
            await server.user_grant_role(name, role)
    if access.is_enabled:
        await server.auth_enable()
