"""The health of the control planes as seen from this machine: etcd's members and quorum, and the Leases' holders."""

import asyncio
from dataclasses import dataclass

from sextant._cluster.ha.member import require_member
from sextant._cluster.ha.membership import (
    ASK_SECONDS,
    Peer,
    PeerStatus,
    connect_etcd,
    list_peers,
    status_of,
    voter_among,
)
from sextant._cluster.layout import Layout
from sextant._cluster.wiring.join import connected
from sextant._shared.kube.apimachinery.meta import parse_rfc3339
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.kube.client.resources import LEASES
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.etcd.engine import StoreError

HEADER = ["MEMBER", "ADDRESS", "ROLE", "HEALTH", "VERSION", "SIZE"]
_LEASES = (
    *("kube-controller-manager", "kube-scheduler"),
    *("sextant-mesh", "sextant-policies", "sextant-pipelines", "sextant-istiod", "sextant-otel-collector"),
)


@dataclass(frozen=True, slots=True)
class Report:
    """Each member with its status, which is None if it does not answer."""

    members: list[tuple[Peer, PeerStatus | None]]
    left: frozenset[str] = frozenset()
    """The addresses of the members that answer for another etcd cluster. They have no status."""

    @property
    def voters(self) -> int:
        return sum(not peer.is_learner for peer, _ in self.members)

    @property
    def healthy(self) -> int:
        """The number of voters that answer, know a leader and take writes."""
        answers = (status for peer, status in self.members if status and not peer.is_learner)
        return sum(bool(status.leader) and not status.is_fenced for status in answers)

    @property
    def needed(self) -> int:
        return self.voters // 2 + 1

    @property
    def has_quorum(self) -> bool:
        return self.healthy >= self.needed

    @property
    def summary(self) -> str:
        counts = f"{self.healthy} of {self.voters} voting members healthy, {self.needed} needed"
        if not self.has_quorum:
            return f"quorum: lost ({counts})"
        spare = self.healthy - self.needed
        return f"quorum: yes ({counts}; {f'{spare} more' if spare else 'none'} may fail)"

    def rows(self) -> list[list[str]]:
        return [
            [
                peer.name or "<unstarted>",
                peer.address,
                _role(peer, status),
                *_details(status, peer.address in self.left),
            ]
            for peer, status in sorted(self.members, key=lambda member: member[0].label)
        ]


def _role(peer: Peer, status: PeerStatus | None) -> str:
    if peer.is_learner:
        return "learner"
    if status is None or not status.leader:
        return "voter"
    return "leader" if status.leader == status.id else "follower"


def _details(status: PeerStatus | None, has_left: bool) -> list[str]:
    if status is None:
        return ["in a new cluster" if has_left else "unreachable", "-", "-"]
    return [_health(status), status.version, f"{status.size_bytes / 1e6:.1f} MB"]


def _health(status: PeerStatus) -> str:
    if not status.leader:
        return "no leader"
    if status.is_fenced:
        return "refuses writes: restored elsewhere, or corrupt"
    return "; ".join(error.strip() for error in status.errors) or "healthy"


async def survey(layout: Layout) -> Report:
    """Ask every member for its status. Without a quorum, the member list is the one last seen."""
    member = require_member(layout)
    known = {**member.peers, member.name: member.address}
    peers = [Peer(0, name, address, is_learner=False) for name, address in known.items()]
    first = asyncio.gather(*(status_of(layout, address) for address in known.values()))
    if voter := await voter_among(layout, known.values(), member.cluster_id):
        try:
            async with connect_etcd(layout, [voter]) as client:
                peers = await list_peers(client)
        except StoreError:
            pass  # it has failed just now, which its status will show
    statuses = dict(zip(known.values(), await first, strict=True))
    for peer in peers:
        if peer.address not in statuses:
            statuses[peer.address] = await status_of(layout, peer.address)
    ours = {at: status for at, status in statuses.items() if status and member.cluster_id in (0, status.cluster_id)}
    left = frozenset(at for at, status in statuses.items() if status and at not in ours)
    return Report([(peer, ours.get(peer.address)) for peer in peers], left)


async def lease_holders(layout: Layout) -> dict[str, str]:
    """Return the holder of each system's Lease, or "<none>" if it has expired. Empty if the API does not answer."""
    try:
        async with (
            asyncio.timeout(ASK_SECONDS),
            connected(load_file(layout.kubeconfig).client_config()) as client,
        ):
            leases, now = (await client.list(LEASES, "kube-system"))["items"], client.clock.now()
    except StatusError, TransportError, TimeoutError, OSError:
        return {}
    holders = {}
    for lease in leases:
        if (name := lease["metadata"]["name"]) in _LEASES:
            spec = lease.get("spec") or {}
            ends = parse_rfc3339(spec["renewTime"]) + spec.get("leaseDurationSeconds", 0) if "renewTime" in spec else 0
            holders[name] = (spec.get("holderIdentity") if ends > now else "") or "<none>"
    return holders
