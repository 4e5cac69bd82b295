"""``consul_sd_configs``: targets from the instances of Consul services, through Consul's HTTP API."""

import asyncio
import os
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, ClassVar, Final
from urllib.parse import quote, urlencode

import orjson

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.registry import Factory, Stability
from sextant._shared.promlib.config.fields import ALWAYS, INLINE, Settings, SettingsError
from sextant._shared.promlib.config.http_client import BasicAuth, HttpClient
from sextant._shared.promlib.config.scalars import NO_SECRET, Duration, Secret
from sextant._shared.promlib.discovery.refresh import refresh_loop
from sextant._shared.promlib.discovery.target_group import ADDRESS, KIND, Publish, TargetGroup, meta_labels
from sextant._shared.promlib.httpclient.client import WebClient, shown_url
from sextant._shared.promlib.httpclient.credentials import SecretFile
from sextant._shared.promlib.httpclient.user_agent import USER_AGENT
from sextant._shared.wire.urls import join_host_port

_TIMEOUT_SECONDS: Final = 30.0
_PARALLEL_REQUESTS: Final = 16
_WORST_FIRST: Final = ("maintenance", "critical", "warning", "passing")


@dataclass(slots=True, kw_only=True)
class ConsulDiscovery(Settings):
    """One item of ``consul_sd_configs``."""

    go_type: ClassVar[str] = "consul.plain"

    server: str = "localhost:8500"
    path_prefix: str = ""
    token: Secret = NO_SECRET
    datacenter: str = ""
    namespace: str = ""
    partition: str = ""
    tag_separator: str = ","
    scheme: str = "http"
    username: str = ""
    password: Secret = NO_SECRET
    allow_stale: bool = field(default=True, metadata=ALWAYS)
    refresh_interval: Duration = field(default=Duration(30))
    services: list[str] = field(default_factory=list)
    tags: list[str] = field(default_factory=list)
    node_meta: dict[str, str] = field(default_factory=dict)
    filter: str = ""
    health_filter: str = ""
    http: HttpClient = field(default_factory=HttpClient, metadata=INLINE)

    def check(self) -> None:
        """Require a server and at most one kind of credentials. ``username`` and ``password`` become ``basic_auth``."""
        if not self.server.strip():
            raise SettingsError("consul SD configuration requires a server address")
        if self.username or self.password:
            if self.http.basic_auth is not None:
                raise SettingsError(
                    "at most one of consul SD configuration username and password and basic auth can be configured"
                )
            self.http.basic_auth = BasicAuth(username=self.username, password=self.password)
        if self.token and (self.http.authorization or self.http.oauth2):
            raise SettingsError("at most one of consul SD token, authorization, or oauth2 can be configured")
        self.http.check()


class ConsulDiscoverer:
    """Reads the catalog and each service's instances at every refresh interval. A service is one target group."""

    _client: WebClient

    def __init__(self, settings: ConsulDiscovery) -> None:
        self._settings = settings
        self._datacenter = settings.datacenter
        self._sources: set[str] = set()
        self._slots = asyncio.Semaphore(_PARALLEL_REQUESTS)

    async def run(self, publish: Publish, clock: Clock) -> None:
        """Refresh the targets until cancelled."""
        self._client = WebClient(self._settings.http, clock, USER_AGENT)
        try:
            refresh = partial(self._refresh, publish)
            await refresh_loop("consul", self._settings.refresh_interval, refresh, publish, clock)
        finally:
            await self._client.close()

    async def _refresh(self, publish: Publish) -> Sequence[TargetGroup]:
        """Read all services. If some fail, they keep their targets, and the others are published before it raises."""
        if not self._datacenter:
            self._datacenter = (await self._get("agent/self", []))["Config"]["Datacenter"]
        names = await self._service_names()
        results = await asyncio.gather(*map(self._group, names), return_exceptions=True)
        groups = [result for result in results if isinstance(result, TargetGroup)]
        groups += map(TargetGroup, sorted(self._sources.difference(names)))
        self._sources = set(names)
        for result in results:
            if isinstance(result, BaseException):
                publish(groups)
                raise result
        return groups

    async def _service_names(self) -> list[str]:
        settings = self._settings
        if settings.services and not settings.tags and not settings.filter:
            return settings.services
        catalog = await self._get("catalog/services", self._query(settings.filter))
        return [
            name
            for name, tags in catalog.items()
            if (not settings.services or name in settings.services) and set(settings.tags) <= set(tags or ())
        ]

    async def _group(self, name: str) -> TargetGroup:
        settings = self._settings
        query = [*self._query(settings.health_filter), *(("tag", tag) for tag in settings.tags)]
        entries = await self._get(f"health/service/{quote(name, safe='')}", query)
        targets = [_instance_labels(entry, settings.tag_separator) for entry in entries or ()]
        return TargetGroup(name, targets, meta_labels("consul_", {"service": name, "dc": self._datacenter}))

    def _query(self, expression: str) -> list[tuple[str, str]]:
        settings = self._settings
        given = {"dc": settings.datacenter, "ns": settings.namespace, "partition": settings.partition}
        query = [(name, value) for name, value in (given | {"filter": expression}).items() if value]
        query += [("node-meta", f"{key}:{value}") for key, value in settings.node_meta.items()]
        return [*query, ("stale", "")] if settings.allow_stale else query

    async def _get(self, path: str, query: Sequence[tuple[str, str]]) -> Any:
        settings = self._settings
        server = settings.server if "://" in settings.server else f"{settings.scheme}://{settings.server}"
        url = "/".join(filter(None, (server.rstrip("/"), settings.path_prefix.strip("/"), "v1", path)))
        url += f"?{urlencode(query)}" if query else ""
        headers = [("x-consul-token", token)] if (token := self._token()) else []
        async with self._slots:
            reply = await self._client.request("GET", url, headers=headers, timeout_seconds=_TIMEOUT_SECONDS)
        return orjson.loads(reply.check(shown_url(url)).body)

    def _token(self) -> str:
        """Return the ACL token from the settings, or else from the variables that Consul's own clients read."""
        if self._settings.token:
            return self._settings.token.reveal()
        file = os.environ.get("CONSUL_HTTP_TOKEN_FILE")
        return SecretFile(file).read() if file else os.environ.get("CONSUL_HTTP_TOKEN", "")


def _instance_labels(entry: JSONObject, separator: str) -> dict[str, str]:
    node, service = entry["Node"], entry["Service"]
    values = {
        "address": node.get("Address"),
        "node": node.get("Node"),
        "namespace": service.get("Namespace"),
        "partition": service.get("Partition"),
        "tags": f"{separator}{separator.join(service.get('Tags') or ())}{separator}",
        "service_address": service.get("Address"),
        "service_port": service.get("Port", 0),
        "service_id": service.get("ID"),
        "health": _health(entry.get("Checks") or ()),
    }
    return (
        {ADDRESS: join_host_port(service.get("Address") or node.get("Address", ""), service.get("Port", 0))}
        | meta_labels("consul_", values)
        | meta_labels("consul_metadata_", node.get("Meta"))
        | meta_labels("consul_service_metadata_", service.get("Meta"))
        | meta_labels("consul_tagged_address_", node.get("TaggedAddresses"))
    )


def _health(checks: Iterable[JSONObject]) -> str:
    """Return the worst status of an instance's checks; "" if one has an unknown status."""
    statuses = {"passing"}
    for check in checks:
        is_maintenance = check.get("CheckID", "").startswith(("_node_maintenance", "_service_maintenance:"))
        statuses.add("maintenance" if is_maintenance else check.get("Status", ""))
    return min(statuses, key=_WORST_FIRST.index) if statuses <= set(_WORST_FIRST) else ""


FACTORY: Final = Factory(
    KIND, "consul", ConsulDiscovery, lambda settings, _: ConsulDiscoverer(settings), stability=Stability.BETA
)
