"""How a control plane follows another one that has restored a snapshot. See docs/format/machines.md.

The restore makes a new etcd cluster, with an invitation for each former member. A supervisor that finds its invitation
marks its etcd data as outdated and restarts its systems. Its etcd then joins the new cluster instead of starting.
Until then the former members may still have a quorum, so the restore fences their cluster off.
"""

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from sextant.cluster.ha.founding import retire_data
from sextant.cluster.ha.member import Member, MemberError, data_directory, require_member, save_member
from sextant.cluster.ha.membership import add_learner, connect_etcd, peers_in_new_cluster, status_of, voter_among
from sextant.cluster.layout import Layout
from sextant.foundation._reporting import report_progress, report_warning
from sextant.foundation.clock import Clock, SystemClock
from sextant.foundation.errors import SextantError
from sextant.foundation.files import write_atomic
from sextant.store.engine import Alarm, StoreError

INVITATIONS: Final = b"/sextant/invitations/v1/"
_CHECK_SECONDS = 5.0
_REQUEST_SECONDS = 10.0
_FENCE_ATTEMPTS = 3
_ACTIVATE = 1
"""Of etcd's ``AlarmRequest.AlarmAction``."""

logger = logging.getLogger("sextant.etcd")


async def fence_former_cluster(layout: Layout, former: Member) -> None:
    """Have the cluster that ``former`` has left refuse every write, since its members will drop their data.

    etcd does that under the alarm CORRUPT. Under NOSPACE it would still accept deletions.
    """
    quorum = (len(former.peers) + 1) // 2 + 1
    if len(former.peers) < quorum:
        return
    for _ in range(_FENCE_ATTEMPTS):
        statuses = await asyncio.gather(*(status_of(layout, address) for address in former.peers.values()))
        running = {
            address: status.id
            for address, status in zip(former.peers.values(), statuses, strict=True)
            if status and former.cluster_id in (0, status.cluster_id)
        }
        for address, member_id in running.items():
            if await _raise_alarm(layout, address, member_id):
                return
    names = ", ".join(former.peers)
    report_warning(f"{names} could not be told of the restore: until they follow, writes through them can be lost")


async def _raise_alarm(layout: Layout, address: str, member_id: int) -> bool:
    """Return whether a quorum has accepted the alarm."""
    fields = {"action": _ACTIVATE, "memberID": member_id, "alarm": Alarm.CORRUPT.value}
    try:
        async with connect_etcd(layout, [address]) as client:
            await client.call("etcdserverpb.Maintenance/Alarm", fields)
    except StoreError as error:
        report_progress(f"etcd at {address} has not stopped its writes: {error}")
        return False
    return True


async def await_invitation(layout: Layout, clock: Clock, restart_systems: Callable[[], None]) -> None:
    while True:
        try:
            if not _mark(layout).exists() and (cluster_id := await _inviting_cluster(layout)):
                write_atomic(_mark(layout), b"%d\n" % cluster_id)
                logger.warning("another control plane has restored a snapshot: this one restarts to follow it")
                restart_systems()
                return
        except (SextantError, StoreError, OSError) as error:
            logger.warning("the other control planes could not be checked for a restore: %s", error)
        await clock.sleep(_CHECK_SECONDS)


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
        peers = await add_learner(layout, client, member.name, member.address, report_progress)
        await client.delete(INVITATIONS + member.address.encode())
    addresses = {peer.label: peer.address for peer in peers}
    save_member(layout, replace(member, phase="joining", peers=addresses, cluster_id=cluster_id))
    retire_data(layout)


def _mark(layout: Layout) -> Path:
    """Return the file that marks the data as outdated. It is inside the data, so both go in one rename."""
    return data_directory(layout) / "superseded-by"
