"""The ServiceCIDR controller: marks ranges ready, and keeps a deleted range while Services have addresses in it.

Upstream counterpart: ``pkg/controller/servicecidrs``, which counts IPAddress objects where this counts Services.
"""

from collections.abc import Iterable
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.resources import SERVICECIDRS, SERVICES
from sextant._systems.kubernetes.controllers import conditions
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.protection import with_finalizers

FINALIZER = "networking.k8s.io/service-cidr-finalizer"
GRACE_SECONDS = 10.0
"""How long a deleted range is kept, so that every API server has stopped allocating from it."""
_READY = "Kubernetes Service CIDR is ready"
_IN_USE = "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR"


class ServiceCIDRController:
    """Maintains the finalizer and the Ready condition of ServiceCIDRs."""

    def __init__(self, context: ControllerContext) -> None:
        self._client, self._clock = context.client, context.clock
        ranges, services = context.informers.informer(SERVICECIDRS), context.informers.informer(SERVICES)
        self._ranges, self._services = ranges.store, services.store
        self.runner = Runner("service-cidr", self.sync, context.clock)
        self.runner.watch(ranges, lambda _changed: self._ranges.keys())
        self.runner.watch(services, self._terminating)

    async def run(self) -> None:
        await self.runner.run()

    def _terminating(self, _service: JSONObject) -> Iterable[str]:
        return [
            meta.name(service_cidr) for service_cidr in self._ranges.list() if meta.deletion_timestamp(service_cidr)
        ]

    async def sync(self, key: str) -> Result | None:
        service_cidr = self._ranges.get(key)
        if service_cidr is None:
            return None
        held, deleted = meta.finalizers(service_cidr), meta.deletion_timestamp(service_cidr)
        if not deleted:
            if FINALIZER not in held:
                service_cidr = await self._client.update(
                    SERVICECIDRS, with_finalizers(service_cidr, [*held, FINALIZER])
                )
            await self._set_ready(service_cidr, "True", "", _READY)
        elif self._is_needed(service_cidr):
            await self._set_ready(service_cidr, "False", "Terminating", _IN_USE)
        elif (left := meta.parse_rfc3339(deleted) + GRACE_SECONDS - self._clock.now()) > 0:
            return Result(after=left)
        elif FINALIZER in held:
            kept = [name for name in held if name != FINALIZER]
            await self._client.update(SERVICECIDRS, with_finalizers(service_cidr, kept))
        return None

    def _is_needed(self, service_cidr: JSONObject) -> bool:
        """Whether a Service has an address in the range that no remaining range covers."""
        own = _networks([service_cidr])
        others = _networks(other for other in self._ranges.list() if not meta.deletion_timestamp(other))
        addresses = (
            ip_address(text)
            for service in self._services.list()
            for text in service["spec"].get("clusterIPs") or ()
            if text != "None"
        )
        return any(
            any(address in network for network in own) and not any(address in network for network in others)
            for address in addresses
        )

    async def _set_ready(self, service_cidr: JSONObject, status: str, reason: str, message: str) -> None:
        found = (service_cidr.get("status") or {}).get("conditions")
        if (conditions.find(found, "Ready") or {}).get("status") != status:
            wanted = conditions.with_condition(
                found, conditions.make("Ready", status, reason, message, self._clock.now())
            )
            await self._client.update_status(SERVICECIDRS, {**service_cidr, "status": {"conditions": wanted}})


def _networks(service_cidrs: Iterable[JSONObject]) -> list[IPv4Network | IPv6Network]:
    return [ip_network(text, strict=False) for service_cidr in service_cidrs for text in service_cidr["spec"]["cidrs"]]
