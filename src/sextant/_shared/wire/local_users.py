"""Decides which of the machine's users a port without a login serves.

Root and the process's own user are always served. A cluster has a directory with one empty file for each further user,
named by the user's id, which is read at each connection. See docs/format/cluster.md.
"""

import os
import socket
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Self

from sextant._shared.foundation.platform.processes import is_own_user
from sextant._shared.wire.socket_owners import peer_user

ALLOWED_USERS_VARIABLE: Final = "SEXTANT_ALLOWED_USERS_DIRECTORY"
"""Set by a cluster's supervisor for its systems. Without it, a server answers every user, as its original does."""
EVERY_USER: Final = "all"
"""The name of the file that turns the check off."""


@dataclass(frozen=True, slots=True)
class AllowedUsers:
    """The local users whom a cluster's ports serve. Clients in pods and on other machines are not its concern."""

    directory: Path

    @classmethod
    def from_environment(cls) -> Self | None:
        directory = os.environ.get(ALLOWED_USERS_VARIABLE)
        return cls(Path(directory)) if directory else None

    def refusal(self, connection: socket.socket) -> str:
        """Return why an accepted TCP connection is not served, with the remedy, or "" if it is served."""
        try:
            user = peer_user(connection)
        except OSError as error:
            cause, entry = f"it cannot tell who you are: {error.strerror}", EVERY_USER
        else:
            if user is None or is_owner(user) or user == sudo_caller():
                return ""
            cause, entry = f"you are user {user}", str(user)
        # An entry that cannot be reached allows nobody.
        is_allowed = any((self.directory / name).exists() for name in (entry, EVERY_USER))
        return "" if is_allowed else _refusal(cause, entry)


def is_owner(user: int) -> bool:
    """Return whether a user id is root's or this process's."""
    return user == 0 or is_own_user(user)


def sudo_caller() -> int | None:
    """Return the id of the user who has started this process with sudo."""
    caller = os.environ.get("SUDO_UID", "")
    return int(caller) if caller.isdecimal() else None


def _refusal(cause: str, name: str) -> str:
    return (
        f"this port serves only the owner of its Sextant cluster, and {cause}; "
        f"the owner can allow you with 'sextant up --allow-user {name}'"
    )
