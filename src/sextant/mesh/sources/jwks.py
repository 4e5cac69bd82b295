"""The public keys of token issuers, fetched once for all proxies."""

import asyncio
import socket
from collections.abc import Callable
from ipaddress import ip_address
from typing import Final
from urllib.parse import urlsplit

import msgspec

from sextant.foundation.backoff import Backoff
from sextant.foundation.component import Host
from sextant.mesh.generate.authn import DISCOVERY_PATH, key_set_uri
from sextant.mesh.model.config import Config
from sextant.mesh.model.kinds import KEY_SET
from sextant.mesh.model.services import declared_by
from sextant.mesh.model.world import World
from sextant.mesh.validation.checks import check_key_set
from sextant.wire.http.client import HttpClient
from sextant.wire.http.messages import TransportError
from sextant.wire.limits import ClientLimits
from sextant.wire.tls import ClientTLS

REFRESH_SECONDS: Final = 1200.0
FETCH_SECONDS: Final = 5.0
_LIMITS: Final = ClientLimits(response_bytes=1 << 20)


class _Issuer(msgspec.Struct):
    jwks_uri: str


class KeySets:
    """Fetches and caches the JWKS of each URI in use. The last good key set survives an issuer's outage."""

    def __init__(self, world: World, changed: Callable[[str], None], host: Host) -> None:
        self._world = world
        self._changed = changed
        self._host = host
        self._wanted: set[str] = set()
        self._followed: set[str] = set()

    def review(self) -> None:
        rules = (
            rule for policy in self._world.all("RequestAuthentication") for rule in policy.spec.get("jwtRules", ())
        )
        self._wanted = set(map(key_set_uri, rules)) - {""}
        for uri in self._wanted - self._followed:
            self._followed.add(uri)
            self._host.spawn(self._follow(uri), name="key set")

    async def _follow(self, uri: str) -> None:
        backoff = Backoff()
        while uri in self._wanted:
            try:
                body = await self._get(uri)
                if uri.endswith(DISCOVERY_PATH):
                    body = await self._get(msgspec.json.decode(body, type=_Issuer).jwks_uri)
                check_key_set(body)
            except (OSError, ValueError, TransportError, msgspec.DecodeError) as error:
                self._host.logger.warning("cannot fetch the keys at %s: %s", uri, error)
                await self._host.clock.sleep(backoff.next())
            else:
                self._world.put(Config(KEY_SET, "", uri, {"jwks": body.decode()}))
                self._changed(KEY_SET)
                await self._host.clock.sleep(REFRESH_SECONDS)
        self._followed.remove(uri)
        self._world.remove((KEY_SET, "", uri))

    async def _get(self, uri: str) -> bytes:
        url = urlsplit(uri)
        if url.scheme not in ("http", "https") or not url.hostname:
            raise ValueError("not an HTTP URL")
        tls = ClientTLS(server_name=url.hostname) if url.scheme == "https" else None
        origin = f"{url.scheme}://{await self._resolve(url.hostname)}:{url.port or (443 if tls else 80)}"
        client = HttpClient(origin, tls, limits=_LIMITS, host=url.netloc)
        try:
            response = await client.request(
                "GET", f"{url.path or '/'}?{url.query}".rstrip("?"), timeout_seconds=FETCH_SECONDS
            )
        finally:
            await client.close()
        if response.status != 200:
            raise ValueError(f"status {response.status}")
        return response.body

    async def _resolve(self, name: str) -> str:
        """Resolve an issuer's host, including cluster service names.

        Link-local (cloud metadata) addresses are rejected.
        """
        hosts = (name, f"{name}.{self._world.domain}", f"{name}.svc.{self._world.domain}")
        configs = (config for host in hosts for config in self._world.all("Service", f"host:{host}"))
        services = (service for config in configs for service in declared_by(self._world, config))
        name = next((address for service in services for address in service.addresses), name)
        found = await asyncio.get_running_loop().getaddrinfo(name, None, type=socket.SOCK_STREAM)
        address = ip_address(min(found, key=lambda one: one[0])[4][0])
        if (getattr(address, "ipv4_mapped", None) or address).is_link_local:
            raise ValueError(f"{address} is link-local")
        return f"[{address}]" if address.version == 6 else str(address)
