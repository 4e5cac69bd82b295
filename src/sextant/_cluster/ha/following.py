"""How the other control planes follow one that restores a snapshot. See docs/format/machines.md.

1. The restore *fences* the etcd cluster, which then refuses every write. Its own member still votes on that, so the
   fence holds although a minority is down.
2. It replaces its member's data with a new cluster, which has an *invitation* for each former member. That commits the
   restore. If it ends earlier, the fence is lifted, and nothing has changed.
3. A supervisor that finds its invitation marks its etcd data as outdated and restarts its systems. Its etcd then joins
   the new cluster instead of starting.

Without a quorum there is no fence, and the others may go on taking writes. Each sets those aside in step 3.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterator
from ipaddress import IPv4Address
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from sextant._cluster.ha.founding import retire_data
from sextant._cluster.ha.member import Member, MemberError, data_directory, require_member, save_member
from sextant._cluster.ha.membership import add_learner, connect_etcd, peers_in_new_cluster, status_of, voter_among
from sextant._cluster.ha.set_aside import set_aside_writes
from sextant._cluster.layout import Layout
from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.reporting import report_progress, report_warning
from sextant._systems.etcd.engine import Alarm, KeyValue, StoreError
from sextant._systems.etcd.etcd_client import EtcdClient

INVITATIONS: Final = b"/sextant/invitations/v1/"
FOLLOWING: Final = "another control plane has restored a snapshot, and this one is following it"
_CHECK_SECONDS = 5.0
_REQUEST_SECONDS = 10.0
_FENCE_ATTEMPTS = 3
_ACTIVATE, _DEACTIVATE = 1, 2
"""Of etcd's ``AlarmRequest.AlarmAction``."""

type TryLock = Callable[[], contextlib.AbstractContextManager[None]]
"""Takes the lock of snapshots, or raises ``BlockingIOError``."""

logger = logging.getLogger("sextant.etcd")


@contextlib.contextmanager
def fenced(layout: Layout, member: Member) -> Iterator[None]:
    """Fence the cluster for a block that replaces the member's data. The caller holds the lock of snapshots."""
    try:
        if _peers_can_have_quorum(member):
            write_atomic(_fence_note(layout), b"")
            asyncio.run(fence_former_cluster(layout, member))
        yield
    finally:
        if _fence_note(layout).exists() and not asyncio.run(_lift_fence(layout, member)):
            report_warning("nothing is restored, and the cluster may refuse writes until this machine runs in it again")


async def fence_former_cluster(layout: Layout, former: Member) -> None:
    """Have the cluster that ``former`` is leaving refuse every write, and name the members that do not answer.

    etcd does that under the alarm CORRUPT. Under NOSPACE it would still accept deletions.
    """
    if not _peers_can_have_quorum(former):
        return
    for _ in range(_FENCE_ATTEMPTS):
        running = await _running_members(layout, former)
        if await _change_fence(layout, former, running, _ACTIVATE):
            for name, address in former.peers.items():
                if address not in running:
                    report_warning(f"{name} could not be reached: it can take no writes, and follows when it is back")
            return
    report_warning(
        f"{', '.join(sorted(former.peers))} could not be told of the restore: what they accept until they follow is "
        "set aside, and 'sextant status' there then says where"
    )


def _peers_can_have_quorum(member: Member) -> bool:
    return len(member.peers) > 1


async def _running_members(layout: Layout, member: Member) -> list[str]:
    """Return the addresses that answer for the member's cluster, its own first."""
    addresses = [member.address, *member.peers.values()]
    statuses = await asyncio.gather(*(status_of(layout, address) for address in addresses))
    return [
        address
        for address, status in zip(addresses, statuses, strict=True)
        if status and member.cluster_id in (0, status.cluster_id)
    ]


async def _change_fence(layout: Layout, member: Member, addresses: list[str], action: int) -> bool:
    """Raise or disarm the alarm of ``member`` through one of ``addresses``. Return whether a quorum has agreed."""
    fields = {"action": action, "memberID": _fence_id(member.address), "alarm": Alarm.CORRUPT.value}
    for address in addresses:
        try:
            async with connect_etcd(layout, [address]) as client:
                await client.call("etcdserverpb.Maintenance/Alarm", fields)
        except StoreError as error:
            report_progress(f"etcd at {address} has not confirmed the change of its alarm: {error}")
        else:
            return True
    return False


def _fence_id(address: str) -> int:
    """Return the id in a machine's alarm. It is no member's, so lifting a fence never hides real corruption."""
    return int(IPv4Address(address))


async def fencing_peer(layout: Layout, member: Member, address: str) -> str:
    """Return the name of the peer whose fence the member at ``address`` reports, or ""."""
    status = await status_of(layout, address)
    words = " ".join(status.errors).split() if status else []
    return next((name for name, peer in member.peers.items() if f"memberID:{_fence_id(peer)}" in words), "")


async def _lift_fence(layout: Layout, member: Member) -> bool:
    is_lifted = await _change_fence(layout, member, await _running_members(layout, member), _DEACTIVATE)
    if is_lifted:
        _fence_note(layout).unlink()
    return is_lifted


async def lift_abandoned_fence(layout: Layout, try_lock: TryLock) -> None:
    """Lift the fence of a restore that was killed before its commit. One that still runs holds the lock."""
    if not _fence_note(layout).exists():
        return
    if await peers_in_new_cluster(layout, require_member(layout)):  # a reset there has replaced this cluster
        return
    with contextlib.suppress(BlockingIOError), try_lock():
        if _fence_note(layout).exists() and await _lift_fence(layout, require_member(layout)):
            logger.warning("a restore was interrupted: nothing is restored, and the cluster takes writes again")


def invitation(name: str, address: str, last_revision: int) -> KeyValue:
    """Return the invitation of a member whose cluster the restore has seen up to ``last_revision``."""
    key = INVITATIONS + address.encode()
    return KeyValue(key=key, value=name.encode(), create_revision=last_revision, mod_revision=1, version=1, lease=0)


async def set_aside_if_invited(layout: Layout, client: EtcdClient, address: str) -> None:
    """Keep the stopped member's writes that the restore which made the cluster of ``client`` has not seen."""
    if invited := await client.get(INVITATIONS + address.encode()):
        await asyncio.to_thread(set_aside_writes, layout, invited.create_revision)


async def is_following(layout: Layout) -> bool:
    """Whether this member is about to join a restored cluster by itself. False if that cannot be found out now."""
    with contextlib.suppress(StoreError):
        if await _inviting_cluster(layout):
            return True
    return _mark(layout).exists()  # it is written before the invitation is deleted


async def await_invitation(
    layout: Layout, clock: Clock, restart_systems: Callable[[], None], try_lock: TryLock
) -> None:
    """Call ``restart_systems`` once this member is invited. Until then, clean up after interrupted restores."""
    async for attempt in every(
        _CHECK_SECONDS,
        "check for a restore",
        clock,
        logger,
        first_after=0,
        complaint="the other control planes could not be checked for a restore",
    ):
        with attempt:
            await lift_abandoned_fence(layout, try_lock)
            if not _mark(layout).exists() and (cluster_id := await _inviting_cluster(layout)):
                write_atomic(_mark(layout), b"%d\n" % cluster_id)
                logger.warning("another control plane has restored a snapshot: this one restarts to follow it")
                restart_systems()
                return


async def follow_invitation(layout: Layout) -> None:
    """If this member's data is outdated, put it aside and become a learner of the new cluster. etcd must not run."""
    while _mark(layout).exists():
        try:
            await _rejoin(layout, require_member(layout), int(_mark(layout).read_text()))
        except (MemberError, StoreError) as error:
            report_progress(f"this member has not joined the restored cluster yet: {error}")
            await SystemClock().sleep(_CHECK_SECONDS)


async def _inviting_cluster(layout: Layout) -> int:
    """Return the id of a peer's new cluster that expects this member, or 0."""
    member = require_member(layout)
    for name in await peers_in_new_cluster(layout, member):
        status = await status_of(layout, member.peers[name])
        if status is not None and not status.is_learner:
            async with connect_etcd(layout, [member.peers[name]]) as client:
                if await client.get(INVITATIONS + member.address.encode()):
                    return status.cluster_id
    return 0


async def _rejoin(layout: Layout, member: Member, cluster_id: int) -> None:
    cluster_id = await _inviting_cluster(layout) or cluster_id  # there may have been another restore since
    voter = await voter_among(layout, member.peers.values(), cluster_id)
    if voter is None:
        raise MemberError("none of its members answers")
    async with connect_etcd(layout, [voter], _REQUEST_SECONDS) as client:
        await set_aside_if_invited(layout, client, member.address)
        peers = await add_learner(layout, client, member.name, member.address, report_progress)
        await client.delete(INVITATIONS + member.address.encode())
    addresses = {peer.label: peer.address for peer in peers}
    save_member(layout, replace(member, phase="joining", peers=addresses, cluster_id=cluster_id))
    retire_data(layout)


def _fence_note(layout: Layout) -> Path:
    """Return the file that says that this machine may have a fence to lift. The commit takes it away with the data."""
    return data_directory(layout) / "fenced"


def _mark(layout: Layout) -> Path:
    """Return the file that marks the data as outdated. It is inside the data, so both go in one rename."""
    return data_directory(layout) / "superseded-by"
