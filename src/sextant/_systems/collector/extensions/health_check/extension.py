"""The health check HTTP endpoint, which returns 200 while the pipelines are running and 503 otherwise."""

from datetime import UTC, datetime
from typing import Any, Final

import msgspec
import orjson

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.path_access import NoAccess
from sextant._shared.wire.http.messages import Response
from sextant._systems.collector.component import Config, Duration, Settings
from sextant._systems.collector.net.config import HTTPServerConfig
from sextant._systems.collector.net.servers import HTTPEndpoint, IncomingRequest

_NEVER: Final = "0001-01-01T00:00:00Z"


class BodyConfig(Config, frozen=True):
    """Custom response bodies to use instead of the default JSON."""

    healthy: str = ""
    unhealthy: str = ""


class HealthCheckConfig(HTTPServerConfig, frozen=True):
    """The health check's endpoint, path and response."""

    endpoint: str = "localhost:13133"
    path: NoAccess[str] = "/"
    response_body: BodyConfig | None = None
    check_collector_pipeline: dict[str, Any] = msgspec.field(default_factory=dict)

    def __post_init__(self) -> None:
        if not self.endpoint:
            raise ValueError("bad config: endpoint must be specified")
        if not self.path.startswith("/"):
            raise ValueError("bad config: path must start with /")


class HealthCheck:
    """The ``health_check`` extension. The collector notifies it when the pipelines become ready or stop."""

    def __init__(self, config: HealthCheckConfig, settings: Settings) -> None:
        self._config = config
        self._clock = settings.clock
        self._since: float | None = None
        self.http = HTTPEndpoint(config, settings, self._answer)

    async def start(self, host: Host) -> None:
        await self.http.start(host)

    async def stop(self) -> None:
        await self.http.stop()

    def pipelines_ready(self) -> None:
        if self._since is None:
            self._since = self._clock.now()

    def pipelines_not_ready(self) -> None:
        self._since = None

    async def _answer(self, incoming: IncomingRequest) -> Response:
        if incoming.request.path != self._config.path:
            return Response(404, [("content-type", "text/plain; charset=utf-8")], b"404 page not found\n")
        status = 503 if self._since is None else 200
        body = self._config.response_body
        if body is not None:
            return Response(status, [], (body.unhealthy if self._since is None else body.healthy).encode())
        return Response(status, [("content-type", "application/json")], orjson.dumps(self._state()))

    def _state(self) -> dict[str, str]:
        if self._since is None:
            return {"status": "Server not available", "upSince": _NEVER, "uptime": ""}
        since = datetime.fromtimestamp(self._since, UTC).isoformat().replace("+00:00", "Z")
        return {
            "status": "Server available",
            "upSince": since,
            "uptime": str(Duration(self._clock.now() - self._since)),
        }
