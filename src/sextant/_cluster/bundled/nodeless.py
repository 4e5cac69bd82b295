"""What the API server of a control plane without a node does for the nodes of other machines."""

import asyncio
import logging
from dataclasses import replace
from functools import partial
from ipaddress import IPv4Network
from typing import Final
from urllib.parse import quote

import orjson

from sextant._cluster.bundled.pod_tunnel import PodTunnel
from sextant._cluster.bundled.webhook_relay import is_on_network
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.tasks import guard
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import service_unavailable
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http import pool
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import Reply
from sextant._shared.wire.tls import ClientTLS
from sextant._shared.wire.urls import join_host_port
from sextant._systems.etcd.engine import RangeRequest, prefix_end
from sextant._systems.kubernetes.apiserver import endpoint_reconciler
from sextant._systems.kubernetes.apiserver.admission.listers import ObjectLister
from sextant._systems.kubernetes.apiserver.bootstrap import Bootstrap, BootstrapConfig
from sextant._systems.kubernetes.apiserver.objects.contract import WatchEvent
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource
from sextant._systems.kubernetes.apiserver.proxy.kubelets import Kubelet
from sextant._systems.kubernetes.apiserver.proxy.passthrough import forward, forward_upgrade
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.routes import SubresourceHandler
from sextant._systems.kubernetes.apiserver.request.user import UserInfo
from sextant._systems.kubernetes.apiserver.server import ApiServer
from sextant._systems.kubernetes.node.net.tunnel import ADDRESS_ANNOTATION

_ON_POD_NETWORK: Final = ("log", "exec", "attach", "portforward", "proxy")
_FORWARDED: Final = "x-sextant-forwarded"
_TUNNEL: Final = "x-sextant-tunnel"

logger = logging.getLogger("sextant.cluster")


class NodelessServer:
    """Creates the nodes' objects when the first one joins, and passes on the requests that need the pod network.

    They go to a control plane that has a node, with this server's certificate ``tls`` and in their user's name. That
    server authorizes and admits them. Webhooks and aggregated APIs in pods are called through such a server too.
    """

    def __init__(self, server: ApiServer, bootstrap: BootstrapConfig, tls: ClientTLS, pod_network: IPv4Network) -> None:
        self._pod_network = pod_network
        self._server = server
        self._bootstrap = Bootstrap(server.registry, bootstrap, server.clock)
        self._tls = replace(tls, server_name="kubernetes.default.svc")
        self._machines: dict[str, str] = {}
        """The address of each node's machine."""
        self._has_node = asyncio.Event()
        self._clients: dict[str, HttpClient] = {}
        self._tunnel = PodTunnel(ObjectLister(server.registry), self._tunnel_peers, lambda node: node in self._machines)

    async def install(self) -> None:
        await self._server.registry.store_of("", "nodes").observe(self._observe, with_old=False)
        handlers = self._server.routes.subresources
        for (group, plural, name), handler in list(handlers.items()):
            if not group and name in _ON_POD_NETWORK:
                handlers[group, plural, name] = partial(self._handle, handler)
        self._server.dialer.tunnel = lambda endpoints: partial(self._tunnel.dial, endpoints)
        self._server.dialer.webhook_tunnel = self._webhook_tunnel
        self._server.spawn(self._run(), "other machines' nodes")

    def _webhook_tunnel(self, host: str, port: int) -> pool.Dialer | None:
        return partial(self._tunnel.dial_webhook, host, port) if is_on_network(host, self._pod_network) else None

    def _observe(self, event: WatchEvent) -> None:
        address = meta.annotations(event.object).get(ADDRESS_ANNOTATION)
        if address and event.type != "DELETED":
            self._machines[meta.name(event.object)] = address
            self._has_node.set()
        else:
            self._machines.pop(meta.name(event.object), None)

    async def _run(self) -> None:
        try:
            await self._has_node.wait()
            await guard(
                "node objects", self._bootstrap.ensure_node_objects, self._server.clock, Backoff(0.5, 30.0), logger
            )
            await asyncio.Event().wait()
        finally:
            await self._tunnel.close()
            for client in self._clients.values():
                await client.close()

    async def _handle(
        self, local: SubresourceHandler, context: RequestContext, registered: RegisteredResource
    ) -> Reply:
        request = context.request
        if _TUNNEL in request.headers:  # refused before admission, whose webhooks would need another tunnel
            raise service_unavailable("this control plane has no node")
        peers = [] if _FORWARDED in request.headers else await self._peers()
        if not peers:
            return await local(context, registered)
        return await self._forward(context, peers[0])

    async def _peers(self) -> list[str]:
        """Return the URLs of the live API servers on machines with a node, the one that was last seen alive first."""
        prefix = endpoint_reconciler.PREFIX
        entries = (await self._server.engine.range(RangeRequest(prefix, prefix_end(prefix)))).kvs
        servers = [orjson.loads(entry.value) for entry in sorted(entries, key=lambda entry: -entry.mod_revision)]
        addresses = set(self._machines.values())
        return [f"https://{join_host_port(one['ip'], one['port'])}" for one in servers if one["ip"] in addresses]

    async def _tunnel_peers(self) -> list[RestClient]:
        return [RestClient(self._client(url), headers=((_TUNNEL, "1"),), server=url) for url in await self._peers()]

    def _client(self, url: str) -> HttpClient:
        if url not in self._clients:
            self._clients[url] = HttpClient(url, self._tls, clock=self._server.clock)
        return self._clients[url]

    async def _forward(self, context: RequestContext, url: str) -> Reply:
        request = context.request
        target = request.path + (f"?{request.raw_query}" if request.raw_query else "")
        send = forward_upgrade if request.headers.get("upgrade") else forward
        headers = [(_FORWARDED, "1"), *_impersonation(context.user)]
        return await send(context, Kubelet(url, self._client(url)), target, added=headers)


def _impersonation(user: UserInfo) -> list[tuple[str, str]]:
    headers = [("impersonate-user", user.name), *(("impersonate-group", group) for group in user.groups)]
    if user.uid:
        headers.append(("impersonate-uid", user.uid))
    for key, values in user.extra.items():
        headers += [(f"impersonate-extra-{quote(key, safe='')}", value) for value in values]
    return headers
