"""Reads and changes the etcd cluster's membership.

A new member is added as a learner and promoted once it has caught up, so a failed join never costs the quorum.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from urllib.parse import urlsplit

from sextant._cluster.ha.certificates import client_tls
from sextant._cluster.ha.member import Member, MemberError, client_url, peer_url
from sextant._cluster.ha.peer_port import is_listening
from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._shared.foundation.clock import SystemClock
from sextant._systems.etcd.engine import Alarm, RangeRequest, StoreError
from sextant._systems.etcd.etcd_client import EtcdClient, EtcdOptions

ASK_SECONDS = 3.0
CHANGE_SECONDS = 90.0
"""How long a change is retried. etcd refuses one until its members have been connected for 5 seconds."""
_RETRY_SECONDS = 0.5
_ABANDONED_SECONDS = 60.0
"""How long another machine's learner may be down before a join removes it. etcd admits one learner at a time."""


@dataclass(frozen=True, slots=True)
class Peer:
    """An entry of the member list. A member that has never started has no name."""

    id: int
    name: str
    address: str
    is_learner: bool

    @property
    def label(self) -> str:
        return self.name or self.address


@dataclass(frozen=True, slots=True)
class PeerStatus:
    """What a member reports about itself. ``leader`` is a member id, or 0 if it knows no leader."""

    id: int
    cluster_id: int
    leader: int
    is_learner: bool
    version: str
    size_bytes: int
    errors: tuple[str, ...]

    @property
    def is_fenced(self) -> bool:
        """Whether its cluster refuses every write, after a restore on another member or damage to its data."""
        return any(Alarm.CORRUPT.name in error for error in self.errors)


def connect_etcd(layout: Layout, addresses: Iterable[str], seconds: float = ASK_SECONDS) -> EtcdClient:
    """Return a client of the members at ``addresses``, which gives up on a request after ``seconds``."""
    options = EtcdOptions(attempt_seconds=seconds, total_seconds=seconds, connect_seconds=0.0, tls=client_tls(layout))
    return EtcdClient([client_url(address) for address in addresses], options)


async def status_of(layout: Layout, address: str) -> PeerStatus | None:
    """Return the status of the member at ``address``, or None if it does not answer."""
    try:
        async with connect_etcd(layout, [address]) as client:
            reply = await client.call("etcdserverpb.Maintenance/Status", {})
    except StoreError:
        return None
    header = reply["header"]
    return PeerStatus(
        *(header["member_id"], header["cluster_id"], reply.get("leader", 0), reply.get("isLearner", False)),
        *(reply.get("version", ""), reply.get("dbSize", 0), tuple(reply.get("errors", ()))),
    )


async def list_peers(client: EtcdClient) -> list[Peer]:
    """Return the member list as the client's member knows it, which needs no quorum."""
    return [
        Peer(
            fields["ID"],
            fields.get("name", ""),
            urlsplit(fields["peerURLs"][0]).hostname or "",
            fields.get("isLearner", False),
        )
        for fields in await client.members()
    ]


async def agreed_peers(client: EtcdClient) -> list[Peer]:
    """Return the member list that a quorum agrees on. etcd 3.4 has no linearizable list, so a read comes first."""
    await client.range(RangeRequest(b"health", count_only=True))
    return await list_peers(client)


async def voter_among(layout: Layout, addresses: Iterable[str], cluster_id: int = 0) -> str | None:
    """Return the address of the first voting member that answers and knows a leader, or None if there is none.

    With ``cluster_id``, members of other clusters are ignored.
    """

    async def ask(address: str) -> str | None:
        status = await status_of(layout, address)
        is_usable = status and status.leader and not status.is_learner and cluster_id in (0, status.cluster_id)
        return address if is_usable else None

    asked = [asyncio.ensure_future(ask(address)) for address in set(addresses)]
    try:
        for answer in asyncio.as_completed(asked):
            if address := await answer:
                return address
        return None
    finally:
        for task in asked:
            task.cancel()
        await asyncio.gather(*asked, return_exceptions=True)


async def writable_peer(layout: Layout, member: Member) -> str | None:
    """Return the address of a peer with which the member's cluster still takes writes, or None if there is none."""
    voter = await voter_among(layout, member.peers.values(), member.cluster_id)
    status = await status_of(layout, voter) if voter else None
    return None if status and status.is_fenced else voter


async def peers_in_new_cluster(layout: Layout, member: Member) -> list[str]:
    """Return the names of the member's peers that now run another etcd cluster, as after a reset or a restore."""
    statuses = await asyncio.gather(*(status_of(layout, address) for address in member.peers.values()))
    return [
        name
        for name, status in zip(member.peers, statuses, strict=True)
        if status and member.cluster_id not in (0, status.cluster_id)
    ]


def rejoin_advice(layout: Layout, peer: str) -> str:
    """Tell a member that was left behind how to follow ``peer`` into its new cluster."""
    down, join = to_type("down", layout=layout), to_type("join", "--control-plane", "...", layout=layout)
    return f"{peer} runs a new cluster since a reset or restore: run '{down}', then '{join}' with a token from there"


async def add_learner(
    layout: Layout, client: EtcdClient, name: str, address: str, tell: Callable[[str], None]
) -> list[Peer]:
    """Add a machine without etcd data as a learner, unless an earlier attempt has, and return the other members.

    Raises:
        MemberError: its name or address is that of a voting member, or etcd keeps refusing.

    """
    peers: list[Peer] = []
    down_since: dict[int, float] = {}

    async def is_abandoned(learner: Peer) -> bool:
        if await is_listening(learner.address):
            down_since.pop(learner.id, None)
            return False
        now = SystemClock().monotonic()
        return now - down_since.setdefault(learner.id, now) >= _ABANDONED_SECONDS

    async def attempt() -> list[Peer]:
        peers[:] = await agreed_peers(client)
        for peer in list(peers):
            if peer.is_learner and peer.address != address and await is_abandoned(peer):
                await client.member_remove(peer.id)
                peers.remove(peer)
                tell(f"the interrupted join of {peer.label} has expired")
        require_vacant(peers, name, address)
        own = next((peer for peer in peers if peer.address == address), None)
        if own is not None and own.name:  # it has run, and the leader remembers its progress
            await client.member_remove(own.id)
        if own is None or own.name:
            await client.member_add([peer_url(address)], is_learner=True)
        return [peer for peer in peers if peer is not own]

    async def hint() -> str:
        return await _obstacle(layout, [peer for peer in peers if peer.address != address])

    return await _persist(attempt, f"etcd does not admit {name}", hint, tell)


async def _obstacle(layout: Layout, peers: list[Peer]) -> str:
    """Return which of ``peers`` keeps etcd from changing its members and what to do, or "" if all of them answer."""
    statuses = await asyncio.gather(*(status_of(layout, peer.address) for peer in peers))
    for peer, status in zip(peers, statuses, strict=True):
        if status is None:
            joining = "has not finished joining: wait a minute for that to expire"
            remedy = joining if peer.is_learner else "is down: start it"
            return f"{peer.label} {remedy}, or run 'sextant member remove {peer.label}' on a control plane"
    return ""


def require_vacant(peers: Iterable[Peer], name: str, address: str) -> None:
    """Raise if another member has this name or address. A learner at the address is an earlier attempt to join."""
    for peer in peers:
        if (peer.address == address and not peer.is_learner) or (peer.name == name and peer.address != address):
            raise MemberError(
                f"the cluster already has the member {peer.label} at {peer.address}: to replace it, first run "
                f"'sextant member remove {peer.label}' on another control plane; else choose another --node-name"
            )


async def remove_peer(layout: Layout, client: EtcdClient, removed: Peer, tell: Callable[[str], None]) -> None:
    """Remove a member. etcd refuses if the remaining ones would have no quorum."""
    peers: list[Peer] = []

    async def attempt() -> None:
        peers[:] = await agreed_peers(client)
        if any(peer.id == removed.id for peer in peers):
            await client.member_remove(removed.id)

    async def hint() -> str:
        return await _obstacle(layout, [peer for peer in peers if peer.id != removed.id])

    await _persist(attempt, f"etcd does not remove {removed.label}", hint, tell, 20.0)


async def _persist[T](
    attempt: Callable[[], Awaitable[T]],
    complaint: str,
    hint: Callable[[], Awaitable[str]],
    tell: Callable[[str], None],
    seconds: float = CHANGE_SECONDS,
) -> T:
    """Repeat an idempotent membership change until etcd accepts it, reporting each new reason for waiting."""
    clock, told = SystemClock(), set()
    deadline = clock.monotonic() + seconds
    while True:
        try:
            return await attempt()
        except StoreError as error:
            reason = "; ".join(filter(None, [str(error), await hint()]))
            if clock.monotonic() > deadline:
                raise MemberError(f"{complaint}: {reason}") from error
            if reason not in told:
                told.add(reason)
                tell(f"waiting, since {complaint} yet: {reason}")
        await clock.sleep(_RETRY_SECONDS)
