"""Removes another control plane from the cluster: its etcd member, then its node's certificates and its Node."""

from collections.abc import Callable

from msgspec.structs import replace

from sextant._cluster.ha.member import MemberError, require_member, save_member
from sextant._cluster.ha.membership import CHANGE_SECONDS, connect_etcd, list_peers, remove_peer, voter_among
from sextant._cluster.ha.node_removal import confirm_revocation, remove_node
from sextant._cluster.layout import Layout
from sextant._cluster.settings import LOOPBACK
from sextant._cluster.wiring.join import connected
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.kube.client.resources import NODES
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.etcd.engine import StoreError
from sextant._systems.kubernetes.node.net.tunnel import ADDRESS_ANNOTATION

_ELECTION_SECONDS = 10.0


async def remove_control_plane(layout: Layout, name: str, tell: Callable[[str], None]) -> str:
    """Remove the control plane with this name or address, and return its name.

    Raises:
        MemberError: it is unknown or this machine, or the cluster has no quorum or would lose it.

    """
    own = require_member(layout)
    if name in (own.name, own.address):
        raise MemberError(f"{name} is this machine: run the command on a control plane that stays")
    await _require_quorum(layout)
    async with connect_etcd(layout, [LOOPBACK], _ELECTION_SECONDS) as client:
        try:
            peers = await list_peers(client)
        except StoreError as error:
            raise MemberError(f"etcd does not list its members: {error}") from error
        removed = next((peer for peer in peers if name in (peer.label, peer.address)), None)
        if removed is None:
            raise MemberError(f"there is no member {name!r} (members: {', '.join(peer.label for peer in peers)})")
        await remove_peer(layout, client, removed, tell)
    remaining = {peer.label: peer.address for peer in peers if peer.address not in (removed.address, own.address)}
    save_member(layout, replace(own, peers=remaining))
    for node, epoch in (await _remove_nodes(layout, removed.label, removed.address)).items():
        await confirm_revocation(layout, node, epoch, tell)
    return removed.label


async def _require_quorum(layout: Layout) -> None:
    clock = SystemClock()
    deadline = clock.monotonic() + _ELECTION_SECONDS
    while await voter_among(layout, [LOOPBACK]) is None:
        if clock.monotonic() > deadline:
            raise MemberError(
                "this machine's etcd is stopped or has no quorum: start it and the other control planes, or, if most "
                "are gone for good, see 'sextant member reset --help'"
            )
        await clock.sleep(0.5)


async def _remove_nodes(layout: Layout, member: str, address: str) -> dict[str, int]:
    """Remove the node of the machine at ``address``, also if its Node is gone, and return the new epochs by name.

    The API may be away for a moment if that machine was a leader.
    """
    clock = SystemClock()
    deadline = clock.monotonic() + CHANGE_SECONDS
    while True:
        try:
            async with connected(load_file(layout.kubeconfig).client_config()) as client:
                nodes = (await client.list(NODES))["items"]
                addresses = {meta.name(node): meta.annotations(node).get(ADDRESS_ANNOTATION) for node in nodes}
                known = addresses if member == address else {member: address, **addresses}
                return {name: await remove_node(client, name) for name in known if known[name] == address}
        except (StatusError, TransportError, OSError) as error:
            if clock.monotonic() > deadline:
                raise MemberError(
                    f"the member is removed, but not its Node ({error}): use 'sextant node remove'"
                ) from error
            await clock.sleep(1.0)
