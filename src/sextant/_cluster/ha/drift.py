"""Finds the keys and configuration files that differ between control planes. See docs/format/machines.md.

Each running supervisor keeps digests of its files in etcd. They are keyed with the key of etcd's CA, so that a copy of
etcd's data does not help to guess a password in a file.
"""

import hmac
import logging
from collections.abc import Iterable

import msgspec

from sextant._cluster.ha.member import require_member
from sextant._cluster.ha.membership import connect_etcd
from sextant._cluster.ha.shared_keys import CONFIGURATION
from sextant._cluster.layout import Layout
from sextant._cluster.settings import LOOPBACK
from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.files import presence
from sextant._systems.etcd.etcd_client import EtcdClient

_PREFIX = b"/sextant/configuration/v1/"
_PUBLISH_SECONDS = 10.0
_RETRY_SECONDS = 1.0
_LEASE_SECONDS = 30
# Not the CAs' certificates, which each machine extends by itself.
_COMPARED = ("pki/ca.key", *(name for name in CONFIGURATION if name != "mesh/ca-cert.pem"))

Digests = dict[str, str]

logger = logging.getLogger("sextant.etcd")


async def keep_publishing(layout: Layout, clock: Clock) -> None:
    async for attempt in every(
        _PUBLISH_SECONDS,
        "configuration digests",
        clock,
        logger,
        first_after=0,
        retry_after=_RETRY_SECONDS,
        complaint="the digests of the configuration were not published",
        level=logging.DEBUG,  # 'status' names a member without digests
    ):
        with attempt:
            async with connect_etcd(layout, [LOOPBACK]) as client:
                await publish(layout, client)


async def publish(layout: Layout, client: EtcdClient) -> None:
    key = _PREFIX + require_member(layout).name.encode()
    value = msgspec.json.encode(_digests(layout))
    present = await client.get(key)
    if present is not None and present.value == value:
        await client.lease_keep_alive(present.lease)
    else:
        lease = await client.lease_grant(_LEASE_SECONDS)
        await client.put(key, value, lease=lease.id)


async def published(client: EtcdClient) -> dict[str, Digests]:
    """Return the digests by member. Members that are stopped or starting have none."""
    return {
        entry.key.removeprefix(_PREFIX).decode(): msgspec.json.decode(entry.value, type=Digests)
        for entry in await client.get_prefix(_PREFIX)
    }


async def differences(layout: Layout, client: EtcdClient, members: Iterable[str]) -> list[str]:
    """Return a line for each file that differs between this machine and one of ``members``, or cannot be compared."""
    own = _digests(layout)
    others = await published(client)
    lines = []
    for member in sorted(set(members) - {require_member(layout).name}):
        if member not in others:
            lines.append(f"not compared with {member}, which is stopped or starting")
            continue
        for name in _COMPARED:
            if name in own and name not in others[member]:
                lines.append(f"{name} is missing on {member}")
            elif name not in own and name in others[member]:
                lines.append(f"{name} is missing here, and {member} has it")
            elif own.get(name) != others[member].get(name):
                lines.append(f"{name} differs on {member}")
    return lines


def _digests(layout: Layout) -> Digests:
    key = (layout.etcd_pki / "ca.key").read_bytes()
    present = (name for name in _COMPARED if presence.exists(layout.root / name))
    return {name: hmac.digest(key, (layout.root / name).read_bytes(), "sha256").hex() for name in present}
