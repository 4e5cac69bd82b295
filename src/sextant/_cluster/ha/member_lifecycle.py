"""The lifecycle of the local etcd member: learner promotion, certificate renewal, and detecting its removal."""

import asyncio
import logging
import zlib
from collections.abc import Callable

from cryptography import x509
from msgspec.structs import replace

from sextant._cluster.ha.certificates import EtcdPKI
from sextant._cluster.ha.drift import keep_publishing
from sextant._cluster.ha.member import Member, require_member, save_member
from sextant._cluster.ha.membership import (
    agreed_peers,
    connect_etcd,
    list_peers,
    peers_in_new_cluster,
    rejoin_advice,
    status_of,
    voter_among,
)
from sextant._cluster.ha.peer_port import is_listening
from sextant._cluster.layout import Layout
from sextant._cluster.settings import LOOPBACK
from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.linux.timesync import is_confirmed
from sextant._systems.etcd.engine import StoreError

CHECK_SECONDS = 3.0
_POLL_SECONDS, _LONGEST_POLL_SECONDS = 0.1, 1.0
_STAGGER_SECONDS = 600

logger = logging.getLogger("sextant.etcd")


async def wait_for_vote(layout: Layout, clock: Clock) -> None:
    """Wait until the local member is a voter and knows a leader. A learner is promoted as soon as etcd allows it."""
    interval, last_error = _POLL_SECONDS, ""
    while True:
        try:
            if await _is_voter(layout):
                await _record_members(layout)
                return
        except (SextantError, StoreError, OSError) as error:
            if str(error) != last_error:
                logger.info("etcd is not ready: %s", last_error := str(error))
        await clock.sleep(interval)
        interval = min(interval * 1.3, _LONGEST_POLL_SECONDS)


async def _is_voter(layout: Layout) -> bool:
    status = await status_of(layout, LOOPBACK)
    if status is None or not status.leader:
        return False
    if not status.is_learner:
        return True
    # A learner answers no membership requests.
    if voter := await voter_among(layout, require_member(layout).peers.values(), status.cluster_id):
        async with connect_etcd(layout, [voter]) as client:
            await client.member_promote(status.id)
        logger.info("the learner has caught up, and is now a voting member")
    return False


async def missing_majority(layout: Layout) -> list[str]:
    """Return the members that accept no connections or have left, if the rest cannot form a quorum; else nothing."""
    member = require_member(layout)
    peers = member.peers if member.phase == "member" else {}
    answers = await asyncio.gather(*map(is_listening, peers.values()))
    listening = {name: peers[name] for name, is_up in zip(peers, answers, strict=True) if is_up}
    departed = await peers_in_new_cluster(layout, replace(member, peers=listening))
    absent = [name for name in peers if name in departed or name not in listening]
    return absent if 2 * len(absent) > len(peers) else []


async def why_left_behind(layout: Layout) -> str:
    """Return what to do if a peer of this machine's member runs a new cluster, else ""."""
    departed = await peers_in_new_cluster(layout, require_member(layout))
    return rejoin_advice(layout, departed[0]) if departed else ""


async def watch_membership(layout: Layout, clock: Clock, on_removed: Callable[[], None]) -> None:
    """Keep the member's records current, until cancelled or until the cluster has removed the member."""
    async with asyncio.TaskGroup() as group:
        publishing = group.create_task(keep_publishing(layout, clock))
        await _follow_members(layout, clock, on_removed)
        publishing.cancel()


async def _follow_members(layout: Layout, clock: Clock, on_removed: Callable[[], None]) -> None:
    async for attempt in every(
        CHECK_SECONDS, "check of etcd's members", clock, logger, complaint="etcd's members could not be checked"
    ):
        with attempt:
            if not await _record_members(layout) and await _is_removed(layout, member := require_member(layout)):
                save_member(layout, replace(member, phase="removed"))
                logger.error("this machine was removed from the cluster, and stops; 'sextant down' ends its pods")
                on_removed()
                return


async def _record_members(layout: Layout) -> bool:
    """Save the member list, and return True, if the local member is a voter that knows a leader."""
    status = await status_of(layout, LOOPBACK)
    if status is None or not status.leader or status.is_learner:
        return False
    async with connect_etcd(layout, [LOOPBACK]) as client:
        peers = {peer.label: peer.address for peer in await list_peers(client) if peer.id != status.id}
    save_member(layout, replace(require_member(layout), phase="member", peers=peers, cluster_id=status.cluster_id))
    return True


async def _is_removed(layout: Layout, member: Member) -> bool:
    """Whether a quorum of the member's own cluster agrees that it is no member."""
    if (voter := await voter_among(layout, member.peers.values(), member.cluster_id)) is None:
        return False
    async with connect_etcd(layout, [voter]) as client:
        return all(peer.address != member.address for peer in await agreed_peers(client))


async def renew_certificates(layout: Layout, clock: Clock, restart: Callable[[], None]) -> None:
    """Renew etcd's certificates when they are due, until cancelled.

    etcd rereads its own certificate for each connection, but its CA only at start. So ``restart`` is called once in
    nine years, at a different moment on each machine. It is called at once when a time service sets the clock back
    before the CA's creation, which dates the CA anew, since etcd accepts no connection until then.
    """
    address, due = require_member(layout).address, 0.0
    authority = EtcdPKI(layout, clock).ca_file.read_bytes()
    async for attempt in every(
        CHECK_SECONDS, "etcd certificate renewal", clock, logger, complaint="etcd's certificates were not renewed"
    ):
        with attempt:
            now = clock.now()
            begin = x509.load_pem_x509_certificate(authority).not_valid_before_utc.timestamp()
            is_misdated = now < begin and is_confirmed(now)
            if now <= due and not is_misdated:
                continue
            pki = EtcdPKI(layout, clock)
            await asyncio.to_thread(pki.ensure_member, address)
            due, previous_authority, authority = pki.next_renewal, authority, pki.ca_file.read_bytes()
            if authority != previous_authority:
                if not is_misdated:
                    await clock.sleep(zlib.crc32(address.encode()) % _STAGGER_SECONDS)
                restart()
