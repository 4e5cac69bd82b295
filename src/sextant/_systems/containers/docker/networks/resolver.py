"""Docker's name server at 127.0.0.11, in a container's network namespace."""

import asyncio
import contextlib
import random
import socket
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.linux.netns import open_socket, run_inside
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.networks.endpoints import plugged, routed
from sextant._systems.containers.docker.networks.names import is_service_name, look_up
from sextant._systems.kubernetes.node.dns import message as dns
from sextant._systems.kubernetes.node.dns.forward import FORWARD_SECONDS, Forwarder, host_socket
from sextant._systems.kubernetes.node.dns.resolvconf import upstream_resolvers
from sextant._systems.kubernetes.node.dns.server import DNSServer
from sextant._systems.kubernetes.node.dns.zone import TTL, Zone
from sextant._systems.kubernetes.node.net.docker_resolver import ADDRESS, PORT, redirect_queries
from sextant._systems.kubernetes.node.net.network import NodeNetworkConfig

_COLLECTOR = "otel-collector.kube-system"


class EmbeddedResolver(DNSServer):
    """Answers a container's queries from all ``containers`` instead of a zone, and forwards those for other names.

    The container's own ``Dns`` servers are asked from its namespace, so it reaches nothing new through them. The
    machine's are asked from the node's namespace, but not for a container that has only internal networks.

    A project's container also resolves the cluster's names, as if it had a pod's search domains. Others resolve only
    the bundled collector's. Its queries leave from its own namespace, so that its NetworkPolicies apply to them.
    """

    def __init__(
        self,
        container: Container,
        containers: Callable[[], Sequence[Container]],
        netns: Path,
        cluster: NodeNetworkConfig,
    ) -> None:
        inside = partial(open_socket, netns, socket.AF_INET)
        super().__init__(ADDRESS, PORT, partial(Zone, "", 0), sockets=inside)
        self._container = container
        self._containers = containers
        self._netns = netns
        self._cluster = cluster
        self._cluster_dns = Forwarder(lambda: [cluster.gateway], inside)
        self._suffixes = ["", f".{cluster.domain}", f".svc.{cluster.domain}"]
        if container.extension:
            self._suffixes.insert(1, f".{container.extension.namespace}.svc.{cluster.domain}")
        self._uses_cluster_dns = container.extension is not None and cluster.has_dns
        self._search_seconds: float | None = None
        if own := [server for server in container.host_config.get("Dns") or () if server != ADDRESS]:
            reachable = [server for server in own if ":" not in server]
            self._forwarder = Forwarder(lambda: reachable, inside, is_confined=True)
            self._search_seconds = FORWARD_SECONDS  # a policy may allow only these servers
        elif self._uses_cluster_dns:  # which has the administrator's own zones
            self._forwarder = Forwarder(lambda: [cluster.gateway] if routed(container) else [], inside)
        else:
            sockets = inside if container.extension else host_socket
            self._forwarder = Forwarder(lambda: upstream_resolvers(()) if routed(container) else [], sockets)

    async def start(self, host: Host) -> None:
        await asyncio.to_thread(run_inside, self._netns, partial(redirect_queries, "udp", "tcp"))
        await super().start(host)

    def _reply(self, data: bytes, query: dns.Query, *, over_tcp: bool) -> bytes | Callable[[], Awaitable[bytes]]:
        containers = self._containers()
        records = look_up(self._container, containers, query.name, query.type)
        if records is not None:
            random.shuffle(records)
            return _encode(query, dns.NOERROR, records, over_tcp=over_tcp)
        if is_service_name(self._container, containers, query.name):
            return _encode(query, dns.NXDOMAIN, [], over_tcp=over_tcp)
        if self._uses_cluster_dns and routed(self._container):
            return partial(self._search_cluster, data, query, over_tcp=over_tcp)
        if f"{_COLLECTOR}.svc.{self._cluster.domain}" in self._cluster_names(query.name):
            records = [dns.address_record(query.name, self._cluster.gateway, TTL)] if query.type == dns.A else []
            return _encode(query, dns.NOERROR, records, over_tcp=over_tcp)
        return partial(self._forwarder.ask, data, query, over_tcp=over_tcp)

    def _cluster_names(self, name: str) -> list[str]:
        names = (name + suffix for suffix in self._suffixes)
        return [one for one in names if dns.is_within(one, self._cluster.domain) and dns.is_valid_name(one)]

    async def _search_cluster(self, data: bytes, query: dns.Query, *, over_tcp: bool) -> bytes:
        """Answer with a Service of the cluster, or else forward the query."""
        records = None
        with contextlib.suppress(TimeoutError):
            records = await asyncio.wait_for(self._service_records(query), self._search_seconds)
        if records is None:
            return await self._forwarder.ask(data, query, over_tcp=over_tcp)
        return _encode(query, dns.NOERROR, records, over_tcp=over_tcp)

    async def _service_records(self, query: dns.Query) -> list[dns.Record] | None:
        """Find the first Service that has the name, unless that leads to a container on another network."""
        for name in self._cluster_names(query.name):
            answer = await self._cluster_dns.look_up(name, dns.A)
            if answer.rcode not in (dns.NOERROR, dns.NXDOMAIN):
                break
            if answer.records and not any(map(self._is_on_other_network, answer.records)):
                if query.type != dns.A:
                    answer = await self._cluster_dns.look_up(name, query.type)
                return [replace(one, name=query.name) if one.name == name else one for one in answer.records]
        return None

    def _is_on_other_network(self, record: dns.Record) -> bool:
        return any(
            record.data == socket.inet_aton(endpoint.address) and network not in self._container.networks
            for container in self._containers()
            for network, endpoint in plugged(container).items()
        )


def _encode(query: dns.Query, rcode: int, records: list[dns.Record], *, over_tcp: bool) -> bytes:
    answer = dns.Answer(rcode, records, is_authoritative=False, recursion_available=True)
    return dns.build_reply(query, answer, limit=None if over_tcp else query.udp_size)
