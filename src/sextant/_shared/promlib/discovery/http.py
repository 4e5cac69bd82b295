"""``http_sd_configs``: target groups fetched as JSON from an HTTP endpoint."""

from collections.abc import Sequence
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.registry import Factory, Stability
from sextant._shared.promlib.discovery.refresh import refresh_loop
from sextant._shared.promlib.discovery.settings import HttpDiscovery
from sextant._shared.promlib.discovery.target_group import KIND, Publish, TargetGroup
from sextant._shared.promlib.discovery.target_group_json import gone, read_groups
from sextant._shared.promlib.httpclient.client import WebClient
from sextant._shared.promlib.httpclient.errors import RequestError
from sextant._shared.promlib.httpclient.user_agent import USER_AGENT

_URL_LABEL: Final = "__meta_url"


class HttpDiscoverer:
    """Polls the endpoint at every refresh interval, which is also the request timeout."""

    def __init__(self, settings: HttpDiscovery) -> None:
        self._settings = settings
        self._sources: list[str] = []

    async def run(self, publish: Publish, clock: Clock) -> None:
        """Refresh the targets until cancelled."""
        client = WebClient(self._settings.http, clock, USER_AGENT)

        async def refresh() -> Sequence[TargetGroup]:
            return await self._refresh(client)

        try:
            await refresh_loop("http", self._settings.refresh_interval, refresh, publish, clock)
        finally:
            await client.close()

    async def _refresh(self, client: WebClient) -> Sequence[TargetGroup]:
        url, interval = self._settings.url, self._settings.refresh_interval
        headers = [("accept", "application/json"), ("x-prometheus-refresh-interval-seconds", f"{float(interval):g}")]
        reply = await client.request("GET", url.reveal(), headers=headers, timeout_seconds=interval)
        content_type = reply.check(str(url)).headers.get("content-type")
        if content_type.partition(";")[0].strip().lower() != "application/json":
            raise RequestError(f'unsupported content type "{content_type}"')
        groups = read_groups(
            reply.body, is_yaml=False, source=lambda place: f"{url}:{place}", labels={_URL_LABEL: str(url)}
        )
        found = [*groups, *gone(self._sources, groups)]
        self._sources = [group.source for group in groups]
        return found


FACTORY: Final = Factory(
    KIND, "http", HttpDiscovery, lambda settings, _: HttpDiscoverer(settings), stability=Stability.BETA
)
