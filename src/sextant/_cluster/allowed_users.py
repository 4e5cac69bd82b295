"""Records which local users the cluster's ports serve besides its owner. The systems read that at each connection."""

import os
import socket
from collections.abc import Iterable

from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.settings import LOOPBACK
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.platform.processes import user_id_of
from sextant._shared.foundation.reporting import CommandError, report_progress
from sextant._shared.wire.local_users import ALLOWED_USERS_VARIABLE, EVERY_USER, is_owner, sudo_caller
from sextant._shared.wire.socket_owners import peer_user


def allow_users(layout: Layout, names: Iterable[str] = ()) -> None:
    """Add the users with these names or ids, and the caller of sudo. An empty name first removes all others."""
    names = list(names)
    entries = {_entry_of(name) for name in names if name}
    if (caller := sudo_caller()) is not None and not is_owner(caller):
        entries.add(str(caller))
    layout.allowed_users.mkdir(mode=0o700, parents=True, exist_ok=True)
    if "" in names:
        for file in layout.allowed_users.iterdir():
            if file.name not in entries:
                file.unlink()
    for entry in entries:
        (layout.allowed_users / entry).touch(mode=0o600)
    if names:
        others = ", ".join(sorted(file.name for file in layout.allowed_users.iterdir())) or "nobody"
        report_progress(f"besides the owner and root, the cluster's ports serve: {others}")


def _entry_of(name: str) -> str:
    if name == EVERY_USER:
        return name
    user = int(name) if name.isdecimal() else user_id_of(name)
    if user is None:
        raise CommandError(f"--allow-user {name}: this machine has no such user; give a name, an id, or {EVERY_USER}")
    return str(user)


def restrict_ports(layout: Layout) -> None:
    """Make this process and its children serve only the allowed users."""
    allow_users(layout)
    os.environ.pop("SUDO_UID", None)  # a caller who is removed later must not return when the supervisor restarts
    os.environ[ALLOWED_USERS_VARIABLE] = str(layout.allowed_users)


def require_identifiable_users(layout: Layout) -> None:
    """Raise if the kernel does not tell a connection's user, since the ports would then refuse their owner too."""
    if presence.exists(layout.allowed_users / EVERY_USER):
        return
    with socket.create_server((LOOPBACK, 0)) as server, socket.create_connection(server.getsockname()):
        connection, _ = server.accept()
        with connection:
            try:
                peer_user(connection)
            except OSError as error:
                command = to_type("up", "--allow-user", EVERY_USER, layout=layout)
                raise CommandError(
                    f"the cluster's ports cannot be closed to this machine's other users: {error.strerror}; "
                    f"'{command}' opens them to everybody"
                ) from error
