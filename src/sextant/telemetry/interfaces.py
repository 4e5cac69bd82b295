"""What extensions offer to other components, which find them by ``settings.extensions.get(id, Interface)``."""

from collections.abc import AsyncIterator, Callable, Coroutine, Mapping, Sequence
from pathlib import Path
from typing import Any, Protocol, runtime_checkable

from sextant.foundation.errors import SextantError
from sextant.wire.http.messages import Headers


class UnauthenticatedError(SextantError):
    """A request does not say who sends it, or says it wrongly."""


@runtime_checkable
class ServerAuthenticator(Protocol):
    """Checks requests that arrive."""

    async def authenticate(self, headers: Headers) -> Mapping[str, Any]:
        """Return what is known of the sender, for ``payload.client.auth``.

        Raises:
            UnauthenticatedError: the request is refused.

        """
        ...


@runtime_checkable
class ClientAuthenticator(Protocol):
    """Adds to requests that are sent."""

    async def credentials(self) -> Sequence[tuple[str, str]]:
        """Return header fields that say who sends."""
        ...


@runtime_checkable
class Storage(Protocol):
    """Gives components a place for what must survive the process."""

    @property
    def is_durable(self) -> bool:
        """Whether what is kept must survive the loss of power too."""
        ...

    def directory(self, kind: str, id_: str, name: str = "") -> Path:
        """Return the component's own directory, made if it was not there."""
        ...


@runtime_checkable
class PipelineWatcher(Protocol):
    """Is told whether the collector takes telemetry."""

    def pipelines_ready(self) -> None: ...

    def pipelines_not_ready(self) -> None: ...


@runtime_checkable
class Leadership(Protocol):
    """Lets one of several collectors do what must be done once."""

    async def while_leading(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Run ``work`` while this collector leads: it is cancelled when another takes over, and begun again afterwards."""
        ...


Endpoint = Mapping[str, Any]
"""Something to collect from, as the variables that rules may use; ``id``, ``type`` and ``endpoint`` are always among them."""


@runtime_checkable
class Observer(Protocol):
    """Finds endpoints that come and go."""

    def endpoints(self) -> AsyncIterator[Sequence[Endpoint]]:
        """Yield all that there are, now and after changes."""
        ...
