"""Cluster DNS as a component: the server on the pod bridge, kept up to date with the API's objects."""

import asyncio
import contextlib
import logging
from collections.abc import Collection, Sequence

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.tasks import guard
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.cache.factory import CacheSyncTimeoutError, InformerFactory
from sextant._shared.kube.client.cache.informer import EventHandler, SharedInformer
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.resources import CONFIGMAPS, NAMESPACES, NODES
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._systems.kubernetes.node.dns.corefile import CorefileError
from sextant._systems.kubernetes.node.dns.custom import CustomConfig
from sextant._systems.kubernetes.node.dns.forward import DNS_PORT, SocketOpener, host_socket
from sextant._systems.kubernetes.node.dns.hosts import Hosts
from sextant._systems.kubernetes.node.dns.resolvconf import upstream_resolvers
from sextant._systems.kubernetes.node.dns.resolver import Resolver
from sextant._systems.kubernetes.node.dns.server import DNSServer
from sextant._systems.kubernetes.node.dns.zone import TTL, Zone, build_zone

CUSTOM_NAMESPACE, CUSTOM_NAME = "kube-system", "coredns-custom"
_MAIN_NAME = "coredns"
APPLIED, IGNORED = "DNSConfigApplied", "DNSConfigIgnored"
MAX_EVENTS = 8
"""How many warnings about one version of the ConfigMap become events. More would be combined, or dropped."""
LIST_SECONDS = 5.0
SETTLE_SECONDS, SETTLE_FACTOR, MAX_SETTLE_SECONDS = 0.02, 4, 1.0
"""Changes are gathered for a multiple of the time that the last zone took to build, within these bounds."""

logger = logging.getLogger("sextant.node.dns")


class ClusterDNS:
    """Answers for ``domain`` at ``address``. Start it once the informers have synced, or it would deny existing names.

    ``aliases`` are the server's other addresses, to which it never forwards. ``sockets`` opens sockets in the pods'
    network namespace. With a ``client``, it also follows the namespaces, the nodes and CoreDNS's ConfigMaps.
    ``further`` has the address and the sockets of each other network in which it serves the same zone.
    """

    def __init__(
        self,
        services: SharedInformer,
        slices: SharedInformer,
        domain: str,
        address: str,
        *,
        port: int = DNS_PORT,
        aliases: Collection[str] = (),
        sockets: SocketOpener = host_socket,
        client: RestClient | None = None,
        further: Sequence[tuple[str, SocketOpener]] = (),
    ) -> None:
        self._services = services
        self._slices = slices
        self._zone = Zone(domain, 0)
        self._changed = asyncio.Event()
        self._is_following = False
        own = (address, *aliases)
        self._servers = [
            DNSServer(host, port, lambda: self._zone, lambda: upstream_resolvers(own), sockets=opener, aliases=aliases)
            for host, opener in ((address, sockets), *further)
        ]
        self.server = self._servers[0]
        resolvers = [server.resolver for server in self._servers]
        self._informers = InformerFactory(client) if client else None
        self._namespaces = self._informers.informer(NAMESPACES) if self._informers else None
        self._custom = _CustomWatch(self._informers, domain, resolvers) if self._informers else None
        self._nodes = self._informers.informer(NODES) if self._informers else None
        if self._nodes is not None:
            self._nodes.add_handler(EventHandler(self._wake, self._node_updated, self._wake))
        for informer in filter(None, (services, slices, self._namespaces)):
            informer.add_handler(EventHandler(self._wake, self._wake, self._wake))

    @property
    def ports(self) -> list[int]:
        """The port in each network, known once started."""
        return [server.port for server in self._servers]

    async def start(self, host: Host) -> None:
        """Start serving. It may be called again after a failure to listen."""
        if not self._is_following:
            self._is_following = True
            await self._start_informers(host)
            host.spawn(guard("zone", lambda: self._follow(host), host.clock, Backoff(0.5, 10.0), logger), name="zone")
        self._rebuild(host)
        for server in self._servers:
            await server.start(host)

    async def stop(self) -> None:
        for server in self._servers:
            await server.stop()

    async def _start_informers(self, host: Host) -> None:
        if self._informers is None or self._custom is None:
            return
        host.spawn(self._informers.run(), name="DNS informers")
        host.spawn(self._custom.events.run(), name="DNS events")
        try:
            await self._informers.wait_synced(LIST_SECONDS)
        except CacheSyncTimeoutError as error:
            logger.warning("cluster DNS starts without what this node cannot read yet: %s", error)
        self._custom.apply()

    def _wake(self, *_change: object) -> None:
        self._changed.set()

    def _node_updated(self, old: JSONObject, new: JSONObject) -> None:
        if _internal_ips(old) != _internal_ips(new):
            self._changed.set()

    async def _follow(self, host: Host) -> None:
        while True:
            await self._changed.wait()
            began = host.clock.monotonic()
            self._rebuild(host)
            took = host.clock.monotonic() - began
            await host.clock.sleep(min(max(SETTLE_SECONDS, took * SETTLE_FACTOR), MAX_SETTLE_SECONDS))

    def _rebuild(self, host: Host) -> None:
        self._changed.clear()
        namespaces = None
        if self._namespaces is not None and self._namespaces.has_synced:
            namespaces = {meta.name(one): meta.labels(one) for one in self._namespaces.lister.list()}
        services, slices = self._services.lister.list(), self._slices.lister.list()
        self._zone = build_zone(
            self._zone.domain, int(host.clock.now()), services, slices, namespaces, labels=namespaces
        )
        node_hosts = _node_hosts(self._nodes.lister.list() if self._nodes is not None else ())
        for server in self._servers:
            server.resolver.node_hosts = node_hosts


def _internal_ips(node: JSONObject) -> list[str]:
    addresses = (node.get("status") or {}).get("addresses") or ()
    return [entry.get("address", "") for entry in addresses if entry.get("type") == "InternalIP"]


def _node_hosts(nodes: Sequence[JSONObject]) -> Hosts:
    hosts = Hosts(zones=[""], fallthrough=[""], ttl=TTL)
    for node in nodes:
        for address in _internal_ips(node):
            with contextlib.suppress(CorefileError):  # the API accepts any text as an address
                hosts.add([address, node["metadata"]["name"]])
    return hosts


class _CustomWatch:
    """Applies each version of the two ConfigMaps to the resolvers, and tells in events what was left out."""

    def __init__(self, informers: InformerFactory, domain: str, resolvers: Sequence[Resolver]) -> None:
        self._domain = domain
        self._resolvers = resolvers
        self._applied: object = None
        self._informers = {
            name: informers.informer(CONFIGMAPS, CUSTOM_NAMESPACE, Selection(fields=f"metadata.name={name}"))
            for name in (CUSTOM_NAME, _MAIN_NAME)
        }
        for informer in self._informers.values():
            informer.add_handler(EventHandler(self.apply, self.apply, self.apply))
        self.events = EventRecorder(informers.client, "cluster-dns")

    def apply(self, *_change: object) -> None:
        custom = self._stored(CUSTOM_NAME)
        main = self._stored(_MAIN_NAME)
        contents = [config_map.get(field) for config_map in (custom, main) for field in ("data", "binaryData")]
        if contents == self._applied:
            return
        self._applied = contents
        config = CustomConfig(self._domain, custom.get("data"), (main.get("data") or {}).get("Corefile", ""))
        for resolver in self._resolvers:
            resolver.configure(config)
        self._report(custom, config.warnings)
        self._report(main, config.main_file_warnings)

    def _stored(self, name: str) -> JSONObject:
        return self._informers[name].lister.get(name, CUSTOM_NAMESPACE) or {}

    def _report(self, config_map: JSONObject, left_out: Sequence[str]) -> None:
        binary = sorted(config_map.get("binaryData") or ())
        warnings = [*left_out, *(f"{key} is ignored: it is not UTF-8 text under 'data'" for key in binary)]
        for warning in warnings:
            logger.warning("%s/%s: %r", CUSTOM_NAMESPACE, config_map["metadata"]["name"], warning)
        for warning in warnings[:MAX_EVENTS]:
            self.events.warning(config_map, IGNORED, warning)
        if config_map:
            rest = f", apart from {len(warnings)} warning(s), all of which are in the node's log" if warnings else ""
            self.events.normal(config_map, APPLIED, f"cluster DNS follows this ConfigMap{rest}")
