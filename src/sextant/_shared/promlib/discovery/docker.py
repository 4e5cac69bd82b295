"""``docker_sd_configs``: targets from the containers of a Docker Engine, on Docker's SDK (the ``docker`` extra)."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from typing import ClassVar, Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.threads import in_daemon_thread
from sextant._shared.foundation.extras import missing_extra
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.registry import Factory, Stability
from sextant._shared.promlib.config.fields import ALWAYS, SettingsError
from sextant._shared.promlib.config.scalars import NO_URL, Duration, Url
from sextant._shared.promlib.discovery.refresh import refresh_loop
from sextant._shared.promlib.discovery.target_group import ADDRESS, KIND, Publish, TargetGroup, meta_labels
from sextant._shared.promlib.discovery.unsupported import Filter
from sextant._shared.promlib.discovery.vendors import VendorDiscovery
from sextant._shared.promlib.httpclient.client import WebClient
from sextant._shared.promlib.httpclient.credentials import Pairs
from sextant._shared.promlib.httpclient.user_agent import USER_AGENT
from sextant._shared.wire.urls import join_host_port


@dataclass(slots=True, kw_only=True)
class DockerDiscovery(VendorDiscovery):
    """One item of ``docker_sd_configs``."""

    go_type: ClassVar[str] = "moby.plain"

    host: Url = field(default=NO_URL, metadata=ALWAYS)
    port: int = field(default=80, metadata=ALWAYS)
    filters: list[Filter] = field(default_factory=list, metadata=ALWAYS)
    host_networking_host: str = "localhost"
    refresh_interval: Duration = field(default=Duration(60))
    match_first_network: bool = field(default=True, metadata=ALWAYS)

    def check(self) -> None:
        """Require the Engine's address: there is no default socket."""
        if not self.host:
            raise SettingsError("host missing")
        self.http.check()

    def problem(self) -> str:
        parts = self.host.parts
        place = parts.path.strip("/") if parts.scheme == "unix" else parts.hostname
        if not place or parts.scheme not in ("unix", "tcp", "http", "https"):
            return f"needs a host of the form unix:///PATH, tcp://, http:// or https://, not {self.host}"
        return missing_extra("docker") or VendorDiscovery.problem(self)


class DockerDiscoverer:
    """Lists the running containers and the networks at every refresh interval."""

    def __init__(self, settings: DockerDiscovery) -> None:
        self._settings = settings

    async def run(self, publish: Publish, clock: Clock) -> None:
        """Refresh the targets until cancelled."""
        credentials = WebClient(self._settings.http, clock, USER_AGENT)

        async def refresh() -> Sequence[TargetGroup]:
            return await in_daemon_thread(partial(self._refresh, await credentials.headers()))

        try:
            await refresh_loop("docker", self._settings.refresh_interval, refresh, publish, clock)
        finally:
            await credentials.close()

    def _refresh(self, headers: Pairs) -> Sequence[TargetGroup]:
        containers, networks = self._list(headers)
        by_id = {container["Id"]: container for container in containers}
        network_labels = {network["Id"]: _network_labels(network) for network in networks}
        targets = [
            target | _container_labels(container) | network_labels.get(network.get("NetworkID"), {})
            for container in containers
            if container.get("Names")
            for network in _networks(container, by_id)[: 1 if self._settings.match_first_network else None]
            for target in self._targets(container, network)
        ]
        return [TargetGroup("Docker", targets)]

    def _list(self, headers: Pairs) -> tuple[list[JSONObject], list[JSONObject]]:
        from docker import APIClient  # noqa: PLC0415 - an extra

        settings = self._settings
        filters: dict[str, list[str]] = {}
        for item in settings.filters:
            filters.setdefault(item.name, []).extend(item.values)
        host, is_tls = settings.host.reveal(), settings.host.parts.scheme == "https"
        # A version is given so that the constructor sends nothing before credentials and TLS are set.
        with closing(APIClient(host, "1.44", float(settings.refresh_interval), is_tls, USER_AGENT)) as client:
            client.headers.update(headers)
            client.verify, client.cert = settings.verify, settings.client_certificate
            client.proxies, client.trust_env = settings.proxies, settings.http.proxy.proxy_from_environment
            client._version = client.version(api_version=False)["ApiVersion"]  # noqa: SLF001 - it has no setter
            return client.containers(filters=filters), client.networks()

    def _targets(self, container: JSONObject, network: JSONObject) -> Iterator[dict[str, str]]:
        """Yield a target for each TCP port of a container in one network, or one at the default port if it has none."""
        ip = network.get("IPAddress") or network.get("GlobalIPv6Address") or ""
        ports = [port for port in container.get("Ports") or () if port.get("Type") == "tcp"]
        for port in ports:
            values = {"network_ip": ip, "port_private": port["PrivatePort"]}
            if port.get("PublicPort"):
                values |= {"port_public": port["PublicPort"], "port_public_ip": port.get("IP")}
            yield {ADDRESS: join_host_port(ip, port["PrivatePort"])} | meta_labels("docker_", values)
        if not ports:
            settings = self._settings
            is_on_host = _network_mode(container) == "host"
            address = settings.host_networking_host if is_on_host else join_host_port(ip, settings.port)
            yield {ADDRESS: address} | meta_labels("docker_", {"network_ip": ip})


def _network_mode(container: JSONObject) -> str:
    return str((container.get("HostConfig") or {}).get("NetworkMode", ""))


def _networks(container: JSONObject, by_id: Mapping[str, JSONObject]) -> list[JSONObject]:
    """Return a container's networks in the order of their names, or those of the container whose network it joined."""
    for _ in range(len(by_id)):
        if networks := (container.get("NetworkSettings") or {}).get("Networks"):
            return [network for _, network in sorted(networks.items()) if network is not None]
        mode, _, joined = _network_mode(container).partition(":")
        if mode != "container" or joined not in by_id:
            break
        container = by_id[joined]
    return []


def _container_labels(container: JSONObject) -> dict[str, str]:
    values = {
        "id": container["Id"],
        "name": container["Names"][0],
        "network_mode": _network_mode(container),
        "image": container.get("Image"),
        "image_id": container.get("ImageID"),
    }
    return meta_labels("docker_container_", values) | meta_labels("docker_container_label_", container.get("Labels"))


def _network_labels(network: JSONObject) -> dict[str, str]:
    values = {name.lower(): network.get(name) for name in ("Id", "Name", "Scope")}
    values |= {name.lower(): "true" if network.get(name) else "false" for name in ("Internal", "Ingress")}
    return meta_labels("docker_network_", values) | meta_labels("docker_network_label_", network.get("Labels"))


FACTORY: Final = Factory(
    KIND, "docker", DockerDiscovery, lambda settings, _: DockerDiscoverer(settings), stability=Stability.BETA
)
