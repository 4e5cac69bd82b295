"""Adds to an API server what it needs because the cluster has other machines."""

import asyncio
from collections.abc import Collection
from ipaddress import IPv4Network

import orjson

from sextant._cluster.balancer.registries import control_planes_of
from sextant._cluster.bundled.node_routes import serve_ca_bundle
from sextant._cluster.bundled.nodeless import NodelessServer
from sextant._cluster.bundled.parts import CLUSTER_DNS, LOCAL_STORAGE
from sextant._cluster.bundled.registry_route import RegistryRoute
from sextant._cluster.bundled.system_hosts import record_systems
from sextant._cluster.bundled.webhook_relay import WebhookRelay
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.wiring.registries import offered_registries
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.images.remote.cluster_route import offering
from sextant._shared.wire.tls import ClientTLS
from sextant._systems.kubernetes.apiserver.bootstrap import BootstrapConfig
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._systems.kubernetes.apiserver.server import ApiServer


async def serve_other_machines(
    server: ApiServer, layout: Layout, settings: ClusterSettings, systems: Collection[str]
) -> None:
    if server.config.shared_store:
        await record_systems(server, settings.effective_node_name, systems, _other_members(layout))
    if not settings.advertise_address:
        return
    await serve_ca_bundle(server, layout.pki / "ca.crt")
    registries = offered_registries(layout, settings)
    await RegistryRoute(registries).install(server)
    if settings.is_shared:
        server.spawn(_offer_registries_to_admission(layout, registries), "route to the registries")
    if not settings.node:
        await _nodeless(server, layout, settings).install()
    elif settings.is_shared:
        WebhookRelay(server, IPv4Network(settings.cluster_cidr)).install()


def _other_members(layout: Layout) -> list[str] | None:
    file = layout.etcd / "member.json"
    return list(orjson.loads(file.read_bytes()).get("peers", ())) if file.exists() else None


async def _offer_registries_to_admission(layout: Layout, own_ports: Collection[int]) -> None:
    with offering(lambda: asyncio.to_thread(control_planes_of, layout, layout.kubeconfig, own_ports)):
        await asyncio.Event().wait()


def _nodeless(server: ApiServer, layout: Layout, settings: ClusterSettings) -> NodelessServer:
    bootstrap = BootstrapConfig(
        dns_address=settings.dns_address,
        advertise=(settings.gateway, settings.port),  # each node puts its own DNS server in the place of this one
        has_cluster_dns=CLUSTER_DNS not in settings.disabled,
        has_storage_class=LOCAL_STORAGE not in settings.disabled,
    )
    pki = ClusterPKI(layout.pki, SystemClock())
    pair = pki.kubelet_client()
    tls = ClientTLS(ca_file=str(pki.ca_file), cert_file=str(pair.certificate), key_file=str(pair.key))
    return NodelessServer(server, bootstrap, tls, IPv4Network(settings.cluster_cidr))
