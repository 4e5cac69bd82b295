"""Removes a machine's node from the cluster: revokes its certificates, then deletes its Node."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from http import HTTPStatus

from sextant._cluster.balancer.servers import addresses_in
from sextant._cluster.ha.membership import connect_etcd, list_peers
from sextant._cluster.layout import Layout
from sextant._cluster.nodes.members import further_nodes
from sextant._cluster.settings import LOOPBACK, ClusterSettings
from sextant._cluster.wiring.join import connected
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.client.kubeconfig import ClientConfig, load_file
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.node_epochs import read_record, write_epoch
from sextant._shared.kube.client.resources import ENDPOINTSLICES, NODES
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.client.retries import retrying
from sextant._shared.kube.kinds import removed_nodes
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.etcd.engine import StoreError
from sextant._systems.kubernetes.apiserver.pki.certificates import Subject, issue
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI

_RETRY_SECONDS = 60.0
CONFIRM_SECONDS = 10.0


class NodeRemovalError(SextantError):
    """The node is not one that this command removes."""


async def remove_worker(layout: Layout, settings: ClusterSettings, name: str, tell: Callable[[str], None]) -> bool:
    """Remove a node that has joined. Return whether each API server was seen to refuse its certificates.

    A name without a Node is revoked all the same, since the Node may have been deleted earlier.
    """
    if settings.joined:
        raise NodeRemovalError("this machine is a worker: run the command on a control plane")
    if name in (settings.effective_node_name, *(node.name for node in further_nodes(layout, settings))):
        raise NodeRemovalError(f"{name} runs on this machine, and only nodes that have joined can be removed")
    if settings.ha and name in await _member_names(layout):
        raise NodeRemovalError(f"{name} is a control plane: use 'sextant member remove {name}'")
    async with connected(load_file(layout.kubeconfig).client_config()) as client:
        node = await retrying("reading the Node", partial(find, client, NODES, name), client.clock, CONFIRM_SECONDS)
        if node is None:
            tell(f"warning: there is no Node {name!r}; certificates of that name are revoked all the same")
        epoch = await retrying("removing the node", partial(remove_node, client, name), client.clock, _RETRY_SECONDS)
    return await confirm_revocation(layout, name, epoch, tell)


async def _member_names(layout: Layout) -> list[str]:
    try:
        async with connect_etcd(layout, [LOOPBACK], CONFIRM_SECONDS) as client:
            return [peer.label for peer in await list_peers(client)]
    except StoreError as error:
        raise NodeRemovalError(f"etcd does not list its members: {error}") from error


async def remove_node(client: RestClient, name: str) -> int:
    """Revoke all certificates of a node name, then delete the Node, which its agent can now not create again.

    Return the name's new epoch. It is at least the time, so that it rises even after an older state was restored.
    """
    record = await read_record(client)
    former = removed_nodes.recorded_epochs(record).get(name, 0)
    epoch = max(0 if former == removed_nodes.DAMAGED else former + 1, int(client.clock.now()))
    await write_epoch(client, record, name, epoch)
    with suppress_status("NotFound"):
        await client.delete(NODES, name)
    return epoch


async def confirm_revocation(layout: Layout, name: str, epoch: int, tell: Callable[[str], None]) -> bool:
    """Show each API server a certificate of the node from before ``epoch``, and warn of those that do not refuse it."""
    admin, clock = load_file(layout.kubeconfig).client_config(), SystemClock()
    subject = Subject(removed_nodes.USER_PREFIX + name, ("system:nodes", *removed_nodes.epoch_groups(epoch - 1)))
    pair = issue(ClusterPKI(layout.pki, clock).authority(), subject, clock.now())
    revoked = replace(admin, cert_data=pair.certificate_pem, key_data=pair.key_pem, server_name=LOOPBACK, source=None)
    async with connected(admin) as client:
        selection = Selection(labels="kubernetes.io/service-name=kubernetes")
        listing = partial(client.list, ENDPOINTSLICES, "default", selection=selection)
        slices = await retrying("listing the API servers", listing, clock, _RETRY_SECONDS)
    servers = [f"https://{address}" for address in sorted(addresses_in(slices["items"]))] or [admin.server]
    doubts = await asyncio.gather(*(_doubt(replace(revoked, server=server)) for server in servers))
    for doubt in filter(None, doubts):
        tell(f"warning: {doubt}")
    return not any(doubts)


async def _doubt(revoked: ClientConfig) -> str:
    """Return "" once the server refuses the certificate, or else what it does."""
    async with connected(revoked) as client:
        deadline = client.clock.monotonic() + CONFIRM_SECONDS
        while True:
            try:
                await client.request("GET", "/version", timeout_seconds=CONFIRM_SECONDS)
            except (StatusError, TransportError, TimeoutError) as error:
                if isinstance(error, StatusError) and error.code == HTTPStatus.UNAUTHORIZED:
                    return ""
                return f"the API server {revoked.server} was not seen to refuse the node: {one_sentence(error)}"
            if client.clock.monotonic() > deadline:
                return f"the API server {revoked.server} still accepts the node: upgrade Sextant on that machine"
            await client.clock.sleep(0.2)
