"""The cluster IPs and node ports that Services have taken.

They are unique in the whole cluster, of which a copy may have only some namespaces.
"""

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.resources import SERVICES
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.kubernetes.apiserver.objects.allocators import values_of
from sextant._tools.plan.model import Snapshot


async def allocated_elsewhere(source: RestClient | None, snapshot: Snapshot) -> dict[str | int, str] | None:
    """Map the values of the Services that were not copied to their holders' keys. None if they cannot be read."""
    if source:
        with suppress_status(403):
            services = (await source.list(SERVICES, "")).get("items") or ()
            others = (service for service in services if not snapshot.has_seen(SERVICES, meta.namespace(service)))
            return {value: meta.key_of(service) for service in others for value in values_of(service)}
    return None
