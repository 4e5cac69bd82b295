"""The one place where a node decides about claims to its machine's ports and addresses.

It joins the cluster's table of ports with the administrator's ConfigMaps and the Nodes, and follows their changes.
"""

import logging
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from http import HTTPStatus
from ipaddress import IPv4Network

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.conntrack import local_addresses
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.cache.factory import CacheSyncTimeoutError, InformerFactory
from sextant._shared.kube.client.cache.informer import EventHandler
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.resources import CONFIGMAPS, NODES
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.kinds import hostports, loadbalancers
from sextant._shared.kube.kinds.hostports import Claim, parse_network
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.kubernetes.node.net.boundary import boundary_chains
from sextant._systems.kubernetes.node.net.ownership import CONFIG_MAPS, Ownership, ReservedPort, Verdict
from sextant._systems.kubernetes.node.net.reports import ServiceWarning, repeat_warnings
from sextant._systems.kubernetes.node.net.routes import Route
from sextant._systems.kubernetes.node.net.tunnel import ADDRESS_ANNOTATION
from sextant._systems.kubernetes.node.services.model import ServicePort, cluster_ip_owners

REFUSED = "PortRefused"
GRANTED = "PortGranted"
LIST_SECONDS = 10.0
POLL_SECONDS = 10.0
"""The interval at which the machine's addresses are read again."""

logger = logging.getLogger("sextant.node.ports")


class PortGuard:
    """Decides about the claims of LoadBalancers, node ports, external IPs and host ports on one node.

    ``pod_cidr`` and ``service_cidr`` are the node's ranges. Until it is started, it knows only ``reserved``.
    """

    def __init__(
        self,
        client: RestClient,
        node_name: str,
        reserved: Sequence[ReservedPort],
        pod_cidr: str = "",
        service_cidr: str = "",
    ) -> None:
        self._client = client
        self._reserved = tuple(reserved)
        self._ranges = {
            IPv4Network(cidr): use for cidr, use in ((pod_cidr, "pods"), (service_cidr, "cluster IPs")) if cidr
        }
        self._events = EventRecorder(client, "port-guard", host=node_name)
        self._informers = InformerFactory(client)
        self._nodes = self._informers.informer(NODES)
        self._config_maps = {
            name: self._informers.informer(
                CONFIGMAPS, hostports.POLICY_NAMESPACE, Selection(fields=f"metadata.name={name}")
            )
            for name in CONFIG_MAPS
        }
        self._subscribers: list[Callable[[], None]] = []
        self._reported: dict[tuple[str, Claim], str] = {}
        self._warnings: list[ServiceWarning] = []
        self._was_forbidden = False
        self.ownership = Ownership(self._reserved)

    async def start(self, host: Host) -> None:
        """Read the policy, so that no claim is honoured before it is known."""
        for informer in self._config_maps.values():
            informer.add_handler(EventHandler(self._refresh, self._refresh, self._refresh))
        self._nodes.add_handler(EventHandler(self._refresh, self._node_updated, self._refresh))
        host.spawn(self._informers.run(), name="port policy")
        host.spawn(self._events.run(), name="port events")
        host.spawn(repeat_warnings(self._events, host.clock, lambda: self._warnings), name="refused ports")
        await self._wait_for_policy()
        self._refresh()
        host.spawn(self._poll(host), name="machine addresses")

    async def _wait_for_policy(self) -> None:
        """Wait as long as it takes, unless the API server forbids reading it: then no claim is honoured."""
        while True:
            try:
                await self._informers.wait_synced(LIST_SECONDS)
            except CacheSyncTimeoutError as error:
                if await self._is_policy_forbidden():
                    logger.warning("no port is published until this node may read the port policy: %s", error)
                    self._was_forbidden = True
                    return
                logger.warning("this node waits for the port policy: %s", error)
            else:
                return

    async def _is_policy_forbidden(self) -> bool:
        try:
            await self._client.get(CONFIGMAPS, hostports.POLICY_NAME, hostports.POLICY_NAMESPACE)
        except (StatusError, TransportError, TimeoutError) as error:
            return isinstance(error, StatusError) and error.code == HTTPStatus.FORBIDDEN
        return False

    async def stop(self) -> None:
        """Do nothing: the tasks end with the host."""

    def subscribe(self, wake: Callable[[], None]) -> None:
        """Call ``wake`` whenever a decision may have changed."""
        self._subscribers.append(wake)

    def is_honoured(self, claim: Claim) -> bool:
        return self.ownership.judge(claim).is_honoured

    def is_on_node_ip_only(self, claim: Claim) -> bool:
        return self.ownership.is_on_node_ip_only(claim)

    def host_port_refusal(self, pod: JSONObject) -> str:
        """Return why a pod cannot have its host ports, or the ports of the node's loopback; "" if it can."""
        try:
            for port in hostports.loopback_ports(pod):
                if refusal := self.ownership.policy.loopback_refusal(meta.namespace(pod), port):
                    return refusal
        except ValueError as problem:
            return str(problem)
        claims = list(hostports.pod_claims(meta.namespace(pod), pod["spec"]))
        verdicts = {claim: self.ownership.judge(claim) for claim in claims if not self.is_on_node_ip_only(claim)}
        if refusals := [
            f"{claim}: {verdict.message}" for claim, verdict in verdicts.items() if not verdict.is_honoured
        ]:
            return "; ".join(refusals)
        for claim in verdicts:
            if row := self.ownership.reservation(claim):
                self._events.normal(pod, GRANTED, f"{claim}: allowed, so the pod gets a port that is {row.reason}")
        for claim in filter(self.is_on_node_ip_only, claims):
            kept = f"the bundled collector keeps {hostports.LOOPBACK} and its Service"
            self._events.normal(pod, GRANTED, f"{claim}: allowed only on the node's IP; {kept}")
        return ""

    def screen(self, services: Sequence[JSONObject], ports: Iterable[ServicePort]) -> list[ServicePort]:
        """Return the Services' ``ports`` without the node ports and external IPs that are refused.

        Each refusal is recorded as an event of its Service, and so is its end.
        """
        refused, reported = set(), {}
        self._warnings = []
        for service, claim, verdict in self._verdicts(services):
            key = (meta.uid(service), claim)
            if not verdict.is_honoured:
                refused.add((claim.namespace, claim.service, claim.address, claim.port, claim.protocol))
                reported[key] = verdict.message
                warning = (service, REFUSED, f"{claim}: {verdict.message}")
                self._warnings.append(warning)
                if self._reported.get(key) != verdict.message:
                    self._events.warning(*warning)
            elif key in self._reported:
                self._events.normal(service, GRANTED, f"{claim}: allowed")
        self._reported = reported

        def screened(port: ServicePort) -> ServicePort:
            def has(address: str, number: int) -> bool:
                return (port.namespace, port.service, address, number, port.protocol) not in refused

            addresses = tuple(address for address in port.addresses if has(address, port.port))
            node_port = port.node_port if has(hostports.EVERY_ADDRESS, port.node_port) else 0
            return replace(port, addresses=addresses, node_port=node_port)

        return [screened(port) if refused else port for port in ports]

    def boundary(
        self, bridge: str, gateway: str, routes: Iterable[Route], services: Iterable[JSONObject]
    ) -> dict[str, list[str]]:
        """Return the nftables chains that keep other machines than the nodes from all pods and cluster IPs.

        Other nodes' pods count too, since those nodes accept whatever this one sends through the tunnel. A further
        ServiceCIDR may overlap a network of the host, so only the addresses of its ``services`` count.
        """
        ownership = self.ownership
        nodes = filter(None, map(parse_network, ownership.node_addresses))
        pods = [network for network, use in ownership.networks.items() if use == "pods"]
        cluster_ips = filter(None, (parse_network(service["spec"].get("clusterIP") or "") for service in services))
        further = [address for address in cluster_ips if not any(map(address.subnet_of, self._ranges))]
        ranges, peers = {*self._ranges, *pods, *further}, [*nodes, *pods, *ownership.policy.sources]
        return boundary_chains(bridge, gateway, ranges, peers, routes)

    def _verdicts(self, services: Sequence[JSONObject]) -> Iterator[tuple[JSONObject, Claim, Verdict]]:
        """Decide about the Services' claims. Of two that have one external IP and port, the older keeps them."""
        owners = cluster_ip_owners(services)
        holders = {
            (address, port["port"], port.get("protocol") or "TCP"): meta.key_of(service)
            for service in services
            for address in loadbalancers.virtual_ips(service)
            for port in service["spec"].get("ports") or ()
        }
        claims = [(service, claim) for service in services for claim in hostports.proxy_claims(service)]
        claims.sort(key=lambda pair: (pair[0]["metadata"].get("creationTimestamp", ""), meta.key_of(pair[0])))
        for service, claim in claims:
            key, verdict = meta.key_of(service), self.ownership.judge(claim)
            if claim.kind == "externalIP" and claim.address in owners:
                if owners[claim.address] != key:
                    yield service, claim, Verdict(False, "a cluster IP always leads to its own Service")
            elif claim.kind == "externalIP" and verdict.is_honoured:
                holder = holders.setdefault((claim.address, claim.port, claim.protocol), key)
                taken = Verdict(False, f"another Service had it first: {holder}")
                yield service, claim, verdict if holder == key else taken
            else:
                yield service, claim, verdict

    async def _poll(self, host: Host) -> None:
        async for attempt in every(POLL_SECONDS, "port guard", host.clock, logger):
            with attempt:
                self._refresh()

    def _node_updated(self, old: JSONObject, new: JSONObject) -> None:
        if (_addresses(old), _pod_ranges(old)) != (_addresses(new), _pod_ranges(new)):
            self._refresh()

    def _data(self, name: str) -> dict[str, str]:
        config_map = self._config_maps[name].lister.get(name, hostports.POLICY_NAMESPACE) or {}
        return hostports.policy_data(config_map)

    def _refresh(self, *_change: object) -> None:
        nodes = self._nodes.lister.list()
        ownership = replace(
            Ownership.configured(self._reserved, {name: self._data(name) for name in CONFIG_MAPS}),
            node_addresses=local_addresses().union(*map(_addresses, nodes)),
            networks={network: "pods" for node in nodes for network in _pod_ranges(node)} | self._ranges,
        )
        if self._was_forbidden and not self._config_maps[hostports.POLICY_NAME].has_synced:
            ownership = replace(ownership, policy=hostports.PortPolicy.forbidden("this node"))
        if ownership != self.ownership:
            self.ownership = ownership
            for wake in self._subscribers:
                wake()


def _addresses(node: JSONObject) -> set[str]:
    reported = {entry.get("address", "") for entry in (node.get("status") or {}).get("addresses") or ()}
    published = report.address if (report := loadbalancers.node_report(node)) else ""
    return {*reported, meta.annotations(node).get(ADDRESS_ANNOTATION, ""), published} - {""}


def _pod_ranges(node: JSONObject) -> list[IPv4Network]:
    return list(filter(None, map(parse_network, (node.get("spec") or {}).get("podCIDRs") or ())))
