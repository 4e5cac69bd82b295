"""Finding stale UDP conntrack entries, which would keep sending traffic to removed endpoints. No I/O.

Upstream counterpart: kube-proxy's ``conntrack`` clean-up.
"""

from collections.abc import Collection, Iterable
from collections.abc import Set as AbstractSet

from sextant._shared.foundation.linux.conntrack import Flow
from sextant._systems.kubernetes.node.services.model import ServicePort


class ServedFlows:
    """The current endpoints of every UDP Service port."""

    def __init__(self, ports: Iterable[ServicePort]) -> None:
        self._by_address: dict[tuple[str, int], AbstractSet[str]] = {}
        self._by_node_port: dict[int, AbstractSet[str]] = {}
        for port in ports:
            if port.protocol == "UDP":
                endpoints = {endpoint.address for endpoint in port.endpoints}
                external = endpoints | {endpoint.address for endpoint in port.external_only}
                for address in port.addresses:
                    is_external = address in (*port.external_ips, *port.load_balancer_vips)
                    self._by_address[address, port.port] = external if is_external else endpoints
                if port.node_port:
                    self._by_node_port[port.node_port] = external

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ServedFlows) and self._places() == other._places()

    __hash__ = None  # type: ignore[assignment]

    def _places(self) -> tuple[object, object]:
        return self._by_address, self._by_node_port

    def is_stale(self, flow: Flow, own_addresses: Collection[str], before: ServedFlows) -> bool:
        """Whether a conntrack entry for a Service points to an address that is no longer one of its endpoints.

        ``before`` holds the previous Services, to detect deleted ones. ``own_addresses`` are the node's IPs.
        """
        endpoints = self.endpoints_for(flow, own_addresses)
        if endpoints is None:
            return before.endpoints_for(flow, own_addresses) is not None
        return flow.server not in endpoints

    def endpoints_for(self, flow: Flow, own_addresses: Collection[str]) -> AbstractSet[str] | None:
        """Return the valid endpoints for a flow, or None if it is not addressed to a Service."""
        found = self._by_address.get((flow.destination, flow.port))
        return self._by_node_port.get(flow.port) if found is None and flow.destination in own_addresses else found
