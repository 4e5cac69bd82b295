"""The authenticated user and the authenticator interface."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Protocol

from sextant._shared.wire.http.messages import Request


@dataclass(frozen=True, slots=True)
class UserInfo:
    """An authenticated user."""

    name: str
    uid: str = ""
    groups: tuple[str, ...] = ()
    extra: Mapping[str, tuple[str, ...]] = field(default_factory=dict)


IN_PROCESS = "in-process"
"""The remote address of in-process callers."""
NOBODY = UserInfo("")
"""The user recorded for a request whose authentication failed."""
ANONYMOUS = UserInfo("system:anonymous", groups=("system:unauthenticated",))

# Who the server itself is when it writes (bootstrap objects, allocators).
LOOPBACK = UserInfo("system:apiserver", groups=("system:masters", "system:authenticated"))


class Authenticator(Protocol):
    async def authenticate(self, request: Request) -> UserInfo | None:
        """Authenticate a request; return None if it has no credentials of this authenticator's type.

        Raises:
            StatusError: 401, it has such credentials and they are invalid.

        """
        ...
