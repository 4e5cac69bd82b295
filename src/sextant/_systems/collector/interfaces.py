"""The interfaces that extensions offer. Components look them up with ``settings.extensions.get(id, Interface)``."""

from collections.abc import AsyncIterator, Callable, Coroutine, Mapping, Sequence
from pathlib import Path
from typing import Any, Protocol, runtime_checkable

from sextant._shared.foundation.errors import SextantError
from sextant._shared.wire.http.messages import Headers
from sextant._systems.collector.pdata.payload import Client


class UnauthenticatedError(SextantError):
    """A request has missing or invalid credentials."""


@runtime_checkable
class ServerAuthenticator(Protocol):
    """Authenticates incoming requests."""

    async def authenticate(self, headers: Headers) -> Mapping[str, Any]:
        """Authenticate a request, and return the data for ``payload.client.auth``.

        Raises:
            UnauthenticatedError: authentication failed.

        """
        ...


@runtime_checkable
class ClientAuthenticator(Protocol):
    """Adds credentials to outgoing requests."""

    async def credentials(self) -> Sequence[tuple[str, str]]:
        """Return the authentication headers."""
        ...


@runtime_checkable
class HeaderEditor(Protocol):
    """A client authenticator whose headers depend on the request and on the client that the data came from."""

    def check(self) -> None:
        """Raise an error if an extension that this one depends on is missing. Exporters call it when they start."""
        ...

    async def edited(self, headers: Sequence[tuple[str, str]], client: Client) -> Sequence[tuple[str, str]]:
        """Return the headers to send in place of ``headers``, whose names are in lowercase."""
        ...


@runtime_checkable
class Storage(Protocol):
    """A storage extension, which gives components a directory for persistent state."""

    @property
    def is_durable(self) -> bool:
        """Whether writes must be synced, so that they survive a power failure."""
        ...

    def directory(self, kind: str, id_: str, name: str = "") -> Path:
        """Return the storage directory of the component with this ``kind`` and ID, creating it if needed.

        ``name``, if not empty, tells apart several directories of one component.
        """
        ...


@runtime_checkable
class BoundedStorage(Protocol):
    """A storage extension that limits what a component may keep."""

    @property
    def max_size(self) -> int:
        """The most bytes in one persistent queue; 0 for no limit."""
        ...


@runtime_checkable
class CollectorStorage(Protocol):
    """A storage extension whose directory the OpenTelemetry Collector may have used before."""

    def collector_file(self, kind: str, id_: str, name: str = "") -> Path:
        """Return where the Collector keeps a component's state. The arguments are those of ``Storage.directory``."""
        ...


@runtime_checkable
class PipelineWatcher(Protocol):
    """An extension that is notified when the pipelines become ready or stop."""

    def pipelines_ready(self) -> None: ...

    def pipelines_not_ready(self) -> None: ...


@runtime_checkable
class Reloadable(Protocol):
    """A pipeline component that depends on more than its configuration, such as a file of code."""

    def is_outdated(self) -> bool:
        """Whether a reload must create the component anew, although its configuration is unchanged."""
        ...


@runtime_checkable
class Leadership(Protocol):
    """Leader election, for work that only one of several collectors should do."""

    async def while_leading(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Run ``work`` while this collector leads: it is cancelled when another takes over, and restarted later."""
        ...


type Endpoint = Mapping[str, Any]
"""An endpoint that an observer discovered, as the variables that ``receiver_creator`` rules can use.

``id``, ``type`` and ``endpoint`` are always set.
"""


@runtime_checkable
class Observer(Protocol):
    """An observer extension, which discovers endpoints such as pods and ports as they appear and disappear."""

    def endpoints(self) -> AsyncIterator[Sequence[Endpoint]]:
        """Yield the full list of endpoints, at once and after every change."""
        ...
