"""The ``auth`` setting of exporters: applies an authenticator extension to outgoing headers."""

from collections.abc import Sequence

from sextant._systems.collector.component import Settings
from sextant._systems.collector.interfaces import ClientAuthenticator, HeaderEditor
from sextant._systems.collector.net.config import AuthConfig
from sextant._systems.collector.pdata.payload import Client

type Pairs = Sequence[tuple[str, str]]


class ClientAuth:
    """The authenticator that ``config`` names, if any. Create it once the extensions are running."""

    def __init__(self, config: AuthConfig | None, settings: Settings) -> None:
        self._extension: ClientAuthenticator | HeaderEditor | None = None
        if config is None or not config.authenticator:
            return
        found = settings.extensions.get(config.authenticator, object)
        if isinstance(found, HeaderEditor):
            found.check()
            self._extension = found
        else:
            self._extension = settings.extensions.get(config.authenticator, ClientAuthenticator)  # type: ignore[type-abstract]

    async def apply(self, headers: Pairs, client: Client) -> Pairs:
        """Return the headers of a request with data from ``client``."""
        if self._extension is None:
            return headers
        if isinstance(self._extension, HeaderEditor):
            return await self._extension.edited(headers, client)
        return overlaid(headers, await self._extension.credentials())


def overlaid(below: Pairs, above: Pairs) -> Pairs:
    """Return ``above``, and those of ``below`` that have other names."""
    names = {name.lower() for name, _ in above}
    return [*(pair for pair in below if pair[0] not in names), *above]
