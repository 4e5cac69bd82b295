"""Takes the nodes' own DNS servers out of the Service kube-dns when a user points it at pods."""

import asyncio

from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.cache.informer import SharedInformer
from sextant._shared.kube.client.controller.runner import Runner
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.resources import ENDPOINTSLICES, SERVICES
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._systems.kubernetes.apiserver.bootstrap import DNS_NAMESPACE, DNS_SERVICE

_MESSAGE = "this Service selects pods, so the bundled DNS server no longer answers at its address"


async def give_way_to_dns_pods(client: RestClient) -> None:
    """Delete the bundled EndpointSlice of kube-dns once the Service has a selector. Run until cancelled."""
    selection = Selection(fields=f"metadata.name={DNS_SERVICE}")
    services = SharedInformer(client, SERVICES, namespace=DNS_NAMESPACE, selection=selection)
    events = EventRecorder(client, "cluster-dns")

    async def sync(key: str) -> None:
        if (service := services.store.get(key)) and service["spec"].get("selector"):
            with suppress_status(404):
                await client.delete(ENDPOINTSLICES, DNS_SERVICE, DNS_NAMESPACE)
                events.normal(service, "BundledPartReplaced", _MESSAGE)

    runner = Runner("cluster-dns", sync, client.clock)
    runner.watch(services)
    async with asyncio.TaskGroup() as tasks:
        for loop in (events, services, runner):
            tasks.create_task(loop.run())
