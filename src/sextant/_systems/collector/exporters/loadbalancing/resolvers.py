"""Backend resolvers. Each yields the full list at the start, and again whenever it may have changed."""

import asyncio
import os
from collections.abc import AsyncIterator, Iterator

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.collector.cluster import ENDPOINTSLICES, ClusterAccess, EventHandler, InformerFactory, Selection
from sextant._systems.collector.exporters.loadbalancing.config import DNSConfig, KubernetesConfig, ResolverConfig
from sextant._systems.collector.net.dns_resolver import addresses, joined


def resolve(config: ResolverConfig, host: Host) -> AsyncIterator[list[str]]:
    """Start the configured resolver (static, DNS or Kubernetes), which yields lists of backend endpoints."""
    if config.dns is not None:
        return _by_dns(config.dns, host)
    if config.k8s is not None:
        return _by_endpoint_slices(config.k8s, host)
    return _fixed(config.static.hostnames if config.static else [])


async def _fixed(names: list[str]) -> AsyncIterator[list[str]]:
    yield [name if ":" in name.rpartition("]")[2] else f"{name}:4317" for name in names]


async def _by_dns(config: DNSConfig, host: Host) -> AsyncIterator[list[str]]:
    found: list[str] = []
    async for attempt in every(
        config.interval or 5,
        "resolution of backends",
        host.clock,
        host.logger,
        first_after=0,
        complaint=f"failed to resolve {config.hostname}, the backends stay",
    ):
        with attempt:
            async with timeout(host.clock, config.timeout or 1):
                found = await addresses(config.hostname, config.port)
        yield found


async def _by_endpoint_slices(config: KubernetesConfig, host: Host) -> AsyncIterator[list[str]]:
    is_in_pod = os.environ.get("KUBERNETES_SERVICE_HOST") and not os.environ.get("KUBECONFIG")
    cluster = ClusterAccess(auth_type="serviceAccount" if is_in_pod else "kubeConfig")
    name, namespace, *_ = *config.service.split("."), cluster.access().namespace or "default"
    factory = InformerFactory(cluster.client(host.clock))
    slices = factory.informer(ENDPOINTSLICES, namespace, Selection(f"kubernetes.io/service-name={name}"))
    changed = asyncio.Event()

    def note(*_: object) -> None:
        changed.set()

    slices.add_handler(EventHandler(note, note, note))
    host.spawn(_follow(factory), name="endpoint slices")
    await factory.wait_synced()
    domain = f"{name}.{namespace}" if config.return_hostnames else ""
    while True:
        changed.clear()
        hosts = {found for endpoint_slice in slices.store.list() for found in _ready_hosts(endpoint_slice, domain)}
        yield [joined(found, port) for found in hosts for port in config.ports]
        await changed.wait()


async def _follow(factory: InformerFactory) -> None:
    try:
        await factory.run()
    finally:
        await factory.client.close()


def _ready_hosts(endpoint_slice: JSONMapping, domain: str) -> Iterator[str]:
    """Yield the ready endpoints' addresses or, given a ``domain``, their host names in it."""
    for endpoint in endpoint_slice.get("endpoints") or ():
        if (endpoint.get("conditions") or {}).get("ready") is False:
            continue
        if domain and endpoint.get("hostname"):
            yield f"{endpoint['hostname']}.{domain}"
        else:
            yield from endpoint["addresses"][:1]
