"""Gives the sessions of ``buildctl`` a shared key, which only buildx and Compose send themselves.

Under a session's key, BuildKit keeps a copy of the context, and fetches only the files whose size or time differs.
Without keys all contexts share one copy, so each build would send everything, or get a file of another project.
The client names its key in the attribute ``shared-key`` of an exporter. It opens the session and starts the build at
the same time, so the session waits for the build.
"""

import asyncio
import re
import secrets
from contextlib import suppress

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.wire.grpc import Metadata
from sextant._systems.containers.docker.buildkit.protocol import Message, read_map, write_map
from sextant._systems.containers.docker.buildkit.upgrades import SESSION_HEADER

_KEY_HEADER = f"{SESSION_HEADER}sharedkey"
_WAIT_SECONDS = 2.0
"""BuildKit itself waits five seconds for a session."""
_REMEMBERED_SESSIONS = 256


class SharedKeys:
    """The keys that the latest builds have named, by the IDs of their sessions."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._keys: dict[str, str] = {}
        self._has_changed = asyncio.Event()

    def take_from(self, request: Message) -> None:
        """Note the key of a ``SolveRequest``, which may be empty, and remove it from the request."""
        key = ""
        for exporter in request.exporters:
            attributes = read_map(exporter.attributes)
            if "shared-key" in attributes:
                key = re.sub(r"[^!-~]", "_", attributes.pop("shared-key"))
                write_map(exporter.attributes, attributes)
        self._keys[request.session] = key
        if len(self._keys) > _REMEMBERED_SESSIONS:
            del self._keys[next(iter(self._keys))]
        self._has_changed.set()

    async def add_to(self, metadata: Metadata) -> Metadata:
        """Return a session's metadata with its key. If its build is late, that is a key which no other session has."""
        fields = dict(metadata)
        if fields.get(_KEY_HEADER):
            return metadata
        session = str(fields.get(f"{SESSION_HEADER}uuid"))
        with suppress(TimeoutError):
            async with timeout(self._clock, _WAIT_SECONDS):
                while session not in self._keys:
                    self._has_changed.clear()
                    await self._has_changed.wait()
        others = [(name, value) for name, value in metadata if name != _KEY_HEADER]
        return [*others, (_KEY_HEADER, self._keys.get(session, secrets.token_hex(16)))]
