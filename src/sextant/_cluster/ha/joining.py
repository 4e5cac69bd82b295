"""Adds this machine to a cluster as a control plane. Every step can be repeated after an interruption."""

import asyncio
import socket
from collections.abc import Callable, Collection
from functools import partial
from urllib.parse import urlsplit

from msgspec.structs import replace

from sextant._cluster.ha import shared_keys
from sextant._cluster.ha.certificates import EtcdPKI
from sextant._cluster.ha.following import INVITATIONS, set_aside_if_invited
from sextant._cluster.ha.founding import retire_data
from sextant._cluster.ha.member import Member, MemberError, has_data, load_member, save_member, store_url
from sextant._cluster.ha.membership import (
    add_learner,
    agreed_peers,
    connect_etcd,
    require_vacant,
    status_of,
    voter_among,
)
from sextant._cluster.ha.shared_keys import Bundle, JoinToken
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ETCD_CLIENT_PORT, ETCD_PEER_PORT, ClusterSettings, save_settings
from sextant._cluster.wiring.join import connected, join_step, pinned_authority
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.kube.client.kubeconfig import ClientConfig
from sextant._shared.kube.client.node_epochs import read_record, write_epoch
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds import removed_nodes
from sextant._systems.etcd.migration_marker import mark_migrated
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._systems.kubernetes.node.machine.tls_bootstrap import claim_range

_REQUEST_SECONDS = 10.0


async def fetch_bundle(server: str, token: JoinToken, pins: Collection[str]) -> Bundle:
    """Fetch the cluster's keys from the API server at the URL ``server``, after checking its CA against ``pins``."""
    config = ClientConfig(server, ca_data=await pinned_authority(server, pins), token=token.bearer)
    async with connected(config) as client:
        return await join_step("fetching the cluster's keys", lambda: shared_keys.fetch(client, token))


async def is_still_member(layout: Layout, member: Member, host: str) -> bool:
    """Whether this machine only needs to be started: it has etcd's data, and ``host`` does not deny its membership.

    An unreachable cluster may be waiting for this member to regain its quorum.
    """
    if member.phase == "removed" or not has_data(layout):
        return False
    EtcdPKI(layout).ensure_member(member.address)
    status = await status_of(layout, host)
    if status is None or not status.leader or status.is_learner:
        return True
    if member.cluster_id not in (0, status.cluster_id):
        return False
    async with connect_etcd(layout, [host], _REQUEST_SECONDS) as client:
        return any(peer.address == member.address for peer in await agreed_peers(client))


async def join_cluster(
    layout: Layout, settings: ClusterSettings, server: str, bundle: Bundle, tell: Callable[[str], None]
) -> ClusterSettings:
    """Install the keys, register the node and add the etcd member as a learner; save and return the settings.

    The supervisor promotes the learner once it has caught up.
    """
    name, address = settings.effective_node_name, settings.advertise_address
    earlier, joining = load_member(layout), Member(1, name, address, "joining", has_pod_range=settings.node)
    if earlier is not None and has_data(layout):  # it must not start with that data, whatever happens below
        save_member(layout, replace(earlier, phase="removed"))
    else:
        save_member(layout, joining)
    mark_migrated(layout.store, store_url(layout))
    save_settings(layout, settings)
    shared_keys.install(layout, bundle)
    EtcdPKI(layout).ensure_member(address)
    # the bundle names the members from when the token was made, which may all be gone
    members = sorted({*bundle.members, *await _addresses_of(server)})
    if (voter := await voter_among(layout, members)) is None:
        raise MemberError(
            f"no etcd member with a quorum answers at {', '.join(members)}: open TCP {ETCD_CLIENT_PORT} and "
            f"{ETCD_PEER_PORT} between the control planes, and see 'sextant status' there"
        )
    async with connect_etcd(layout, [voter], _REQUEST_SECONDS) as client:
        require_vacant(await agreed_peers(client), name, address)
        if settings.node:
            settings = replace(settings, pod_cidr=await _claim_pod_range(layout, server, name, address))
            save_settings(layout, settings)
        await set_aside_if_invited(layout, client, address)
        peers = await add_learner(layout, client, name, address, tell)
        await client.delete(INVITATIONS + address.encode())
    if has_data(layout):
        tell(f"this machine's former objects stay in {layout.etcd / 'data.old'}, until its next reset, restore or join")
    retire_data(layout)
    save_member(layout, replace(joining, peers={peer.label: peer.address for peer in peers}))
    return settings


async def _addresses_of(server: str) -> list[str]:
    """Return the IPv4 addresses of the host in the URL ``server``. etcd's certificates hold no host names."""
    found = await asyncio.get_running_loop().getaddrinfo(urlsplit(server).hostname, None, family=socket.AF_INET)
    return [str(socket_address[0]) for *_, socket_address in found]


async def _claim_pod_range(layout: Layout, server: str, name: str, address: str) -> str:
    """Create the Node and return its pod range. Earlier certificates of its name are revoked."""
    pki = ClusterPKI(layout.pki, SystemClock())
    admin = pki.admin()
    config = ClientConfig(
        server, ca_data=pki.ca_bundle(), cert_data=admin.certificate.read_bytes(), key_data=admin.key.read_bytes()
    )
    async with connected(config) as client:
        pod_range = await join_step("registering the node", lambda: claim_range(client, name, address))
        epoch = await join_step("revoking the name's earlier certificates", partial(_take_name, client, name))
    pki.set_node_epoch(name, epoch)
    return pod_range


async def _take_name(client: RestClient, name: str) -> int:
    """Return an epoch that no certificate of the name has yet; 0 if the name has never been used."""
    record = await read_record(client)
    former = removed_nodes.recorded_epochs(record).get(name, 0)
    if former in (0, removed_nodes.DAMAGED):
        return former
    await write_epoch(client, record, name, former + 1)
    return former + 1
