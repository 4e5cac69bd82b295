"""Who owns a port or an address of the node's machine, and so which claims are honoured. No I/O."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from ipaddress import IPv4Network
from typing import Self

from sextant._shared.kube.kinds.hostports import (
    EVERY_ADDRESS,
    LOOPBACK,
    OTLP_KEY,
    POLICY_NAME,
    POLICY_NAMESPACE,
    Claim,
    PortPolicy,
    parse_network,
)
from sextant._shared.wire.egress import ALLOW_LIST_NAME, AllowList, is_localhost_name

CONFIG_MAPS = (POLICY_NAME, ALLOW_LIST_NAME)
"""The ConfigMaps of ``POLICY_NAMESPACE`` that bear on claims."""
_POLICY = f"the ConfigMap {POLICY_NAMESPACE}/{POLICY_NAME}"


@dataclass(frozen=True, slots=True)
class ReservedPort:
    """A port that belongs to the cluster, or to a program that the cluster trusts, even while nothing listens on it."""

    port: int
    reason: str
    """Completes "the port is ..."."""
    address: str = EVERY_ADDRESS
    protocols: tuple[str, ...] = ("TCP",)
    holder: str = ""
    """``NAMESPACE/NAME`` of the Service for which the port is kept, if any."""
    is_bound: bool = False
    """Whether a system binds the port when it starts."""
    is_lendable: bool = False
    """Whether it is the port of a registry that is off."""
    is_off: bool = False
    """Whether its system does not run, so that a container of Docker's engine may have it."""
    is_trusted: bool = False
    """Whether the cluster may send requests there even then."""

    def overlaps(self, claim: Claim) -> bool:
        if claim.port != self.port or claim.protocol not in self.protocols:
            return False
        if claim.kind == "NodePort" and self.address.startswith("127."):
            return False  # node ports are not served on loopback
        if claim.kind == "LoadBalancer" and claim.address == EVERY_ADDRESS:
            return self.address == EVERY_ADDRESS  # nor are published ports, and not on the bridge address
        return self.address == claim.address or EVERY_ADDRESS in (self.address, claim.address)


@dataclass(frozen=True, slots=True)
class Verdict:
    """The decision about a claim. The ``message`` says why it is refused."""

    is_honoured: bool = True
    message: str = ""


@dataclass(frozen=True, slots=True)
class Ownership:
    """The owners of the machine's ports and addresses at one moment."""

    reserved: tuple[ReservedPort, ...] = ()
    policy: PortPolicy = field(default_factory=PortPolicy)
    node_addresses: frozenset[str] = frozenset()
    networks: Mapping[IPv4Network, str] = field(default_factory=dict)
    """The cluster's address ranges, each with what it is for."""

    @classmethod
    def configured(cls, reserved: Iterable[ReservedPort], config_maps: Mapping[str, Mapping[str, str]]) -> Self:
        """Join the table of ports with the ``data`` of the ``CONFIG_MAPS``, by name. It knows no addresses."""
        return cls(
            (*reserved, *_egress_ports(config_maps.get(ALLOW_LIST_NAME, {}).get("allow", ""))),
            PortPolicy.parse(config_maps.get(POLICY_NAME, {})),
        )

    def judge(self, claim: Claim) -> Verdict:
        """Decide about a claim. A refusal says why, and how the administrator allows it."""
        is_holder = any(row.holder == f"{claim.namespace}/{claim.service}" for row in self.reserved if row.holder)
        if self.policy.allows(claim):
            return Verdict()
        if not is_holder and (refusal := self.policy.namespace_refusal(claim.namespace)):
            return Verdict(False, refusal)
        row = self.reservation(claim)
        reason = f"the port is {row.reason}" if row else self._address_owner(claim)
        if not reason:
            return Verdict()
        remedy = f"with the line '{claim.namespace} {claim.address}:{claim.port}' under 'allow' in {_POLICY}"
        if claim.is_otlp_host_port:
            remedy += f", or only on the node's IP with '{claim.namespace}' under '{OTLP_KEY}'"
        return Verdict(False, f"{reason} (an administrator can allow it {remedy})")

    def lends(self, claim: Claim) -> bool:
        """Whether a Compose service whose claim is refused gets the port anyway, without the registry's requests.

        It does not while the administrator has anything else rely on that port.
        """
        rows = [row for row in self.reserved if row.overlaps(claim)]
        if not rows or not all(row.is_lendable for row in rows):
            return False
        is_forwarded = any(port == claim.port for _, port in self.policy.loopback)
        return not (is_forwarded or self.policy.namespace_refusal(claim.namespace) or self.judge(claim).is_honoured)

    def is_on_node_ip_only(self, claim: Claim) -> bool:
        """Whether a claim that is refused on the machine's other addresses is served on the node's IP."""
        return (
            claim.is_otlp_host_port
            and claim.namespace in self.policy.otlp
            and not self.policy.namespace_refusal(claim.namespace)
            and not self.judge(claim).is_honoured
        )

    def reservation(self, claim: Claim) -> ReservedPort | None:
        """Return the row of the table that a claim overlaps, whether or not the administrator allows the claim."""
        if claim.kind == "externalIP" and claim.address not in self.node_addresses:
            return None
        rows = [row for row in self.reserved if row.overlaps(claim)]
        rows = [] if any(row.holder == f"{claim.namespace}/{claim.service}" for row in rows) else rows
        return max(rows, key=lambda row: row.is_bound, default=None)

    def _address_owner(self, claim: Claim) -> str:
        if claim.kind != "externalIP" or (address := parse_network(claim.address)) is None:
            return ""
        if claim.address in self.node_addresses or address.is_loopback:
            return "the address is a node's"
        uses = (use for network, use in self.networks.items() if address.subnet_of(network))
        return next((f"the address is in the range of {use}" for use in uses), "")


def _egress_ports(allow_list: str) -> Iterator[ReservedPort]:
    """Yield the loopback ports that the egress allow-list names. An entry without a port reserves nothing."""
    for host, port in AllowList.parse(allow_list).endpoints:
        if port and (is_localhost_name(host) if isinstance(host, str) else host.is_loopback):
            address = str(host.network_address) if isinstance(host, IPv4Network) else LOOPBACK
            yield ReservedPort(port, f"trusted by the egress allow-list {ALLOW_LIST_NAME}", address)
