"""Fetches the public keys (JWKS) of JWT issuers in the control plane, once for all proxies."""

from collections.abc import Callable
from typing import Final
from urllib.parse import urlsplit

import msgspec

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.kube.client.egress import egress_policy
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.egress import EgressPolicy
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.proxies import environment_proxy
from sextant._shared.wire.limits import ClientLimits
from sextant._shared.wire.tls import ClientTLS
from sextant._shared.wire.urls import build_url, join_host_port
from sextant._systems.mesh.generate.authn import DISCOVERY_PATH, key_set_uri
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.kinds import KEY_SET
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.service_registry import declared_by
from sextant._systems.mesh.validation.checks import check_key_set

REFRESH_SECONDS: Final = 1200.0
FETCH_SECONDS: Final = 5.0
_LIMITS: Final = ClientLimits(response_bytes=1 << 20)


class _Issuer(msgspec.Struct):
    jwks_uri: str


class JwksResolver:
    """Fetches and caches the JWKS of each URI in use. The last good key set survives an issuer's outage."""

    def __init__(
        self, world: World, changed: Callable[[str], None], host: Host, client: RestClient | None = None
    ) -> None:
        self._client = client
        self._world = world
        self._changed = changed
        self._host = host
        self._wanted: dict[str, list[Config]] = {}
        self._followed: set[str] = set()

    def review(self) -> None:
        self._wanted = {}
        for config in self._world.all("RequestAuthentication"):
            for uri in filter(None, map(key_set_uri, config.spec.get("jwtRules", ()))):
                self._wanted.setdefault(uri, []).append(config)
        for uri in self._wanted.keys() - self._followed:
            self._followed.add(uri)
            self._host.spawn(self._follow(uri), name="key set")

    async def _follow(self, uri: str) -> None:
        async for attempt in every(
            REFRESH_SECONDS,
            "JWKS refresh",
            self._host.clock,
            self._host.logger,
            first_after=0,
            retry_after=Backoff().next,
            foreseen=(ValueError, msgspec.DecodeError),
            complaint=f"cannot fetch the keys at {uri}",
        ):
            if uri not in self._wanted:
                break
            with attempt:
                egress = self._egress(uri)
                body = await self._get(uri, egress)
                if uri.endswith(DISCOVERY_PATH):
                    body = await self._get(msgspec.json.decode(body, type=_Issuer).jwks_uri, egress)
                check_key_set(body)
                self._world.put(Config(KEY_SET, "", uri, {"jwks": body.decode()}))
                self._changed(KEY_SET)
        self._followed.remove(uri)
        self._world.remove((KEY_SET, "", uri))

    async def _get(self, uri: str, egress: EgressPolicy) -> bytes:
        url = urlsplit(uri)
        if url.scheme not in ("http", "https") or not url.hostname:
            raise ValueError("not an HTTP URL")
        tls = ClientTLS(server_name=url.hostname) if url.scheme == "https" else None
        origin = build_url(url.scheme, join_host_port(self._resolve(url.hostname), url.port or (443 if tls else 80)))
        client = HttpClient(
            origin, tls, limits=_LIMITS, host=url.netloc, egress=egress, proxy=environment_proxy(origin)
        )
        try:
            response = await client.request(
                "GET", f"{url.path or '/'}?{url.query}".rstrip("?"), timeout_seconds=FETCH_SECONDS
            )
        finally:
            await client.close()
        if response.status != 200:
            raise ValueError(f"status {response.status}")
        return response.body

    def _resolve(self, name: str) -> str:
        """Resolve a Service's DNS name to its address, for use outside the cluster. Other names are unchanged."""
        hosts = (name, f"{name}.{self._world.domain}", f"{name}.svc.{self._world.domain}")
        configs = (config for host in hosts for config in self._world.all("Service", f"host:{host}"))
        services = (service for config in configs for service in declared_by(self._world, config))
        return next((address for service in services for address in service.addresses), name)

    def _egress(self, uri: str) -> EgressPolicy:
        """Return the egress policy for fetching a JWKS, based on the objects that reference ``uri``.

        Objects from files are the administrator's, so they may use loopback addresses.
        """
        configs = self._wanted[uri]
        if self._client is None or not all(config.uid for config in configs):
            return EgressPolicy().trusting("127.0.0.0/8", "::1")
        return egress_policy(self._client)
