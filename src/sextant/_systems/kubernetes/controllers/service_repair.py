"""The reporting half of upstream's repair loop for cluster IPs and node ports.

Allocations are derived from the Services (see ``apiserver.objects.allocators``), so none can leak. What remains is a
value that two stored Services share, as after a restore or from control planes of an earlier release. Like upstream,
this asks for the Service to be recreated, because its clients know the value.
"""

from sextant._shared.foundation.clock import polling
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.resources import SERVICES
from sextant._systems.kubernetes.controllers.context import ControllerContext

INTERVAL_SECONDS = 180.0
_INDEX = "allocations"


class ServiceRepairController:
    """Warns on each Service that shares a cluster IP or a node port with another, for as long as it does."""

    def __init__(self, context: ControllerContext) -> None:
        services = context.informers.informer(SERVICES)
        self._services, self._recorder = services.store, context.recorder
        self._services.add_index(_INDEX, _allocations)
        self.runner = Runner("service-repair", self.sync, polling(context.clock))
        self.runner.watch(services, self._conflicting)

    async def run(self) -> None:
        await self.runner.run()

    def _shared(self, service: JSONObject) -> list[str]:
        return [value for value in _allocations(service) if self._services.count(_INDEX, value) > 1]

    def _conflicting(self, service: JSONObject) -> list[str]:
        return [
            meta.key_of(other) for value in self._shared(service) for other in self._services.by_index(_INDEX, value)
        ]

    async def sync(self, key: str) -> Result | None:
        service = self._services.get(key)
        if service is None or not (shared := self._shared(service)):
            return None
        for value in shared:
            what, reason = ("Port", "Port") if value.isdecimal() else ("Cluster IP", "ClusterIP")
            message = f"{what} {value} was assigned to multiple services; please recreate service"
            self._recorder.warning(service, f"{reason}AlreadyAllocated", message)
        return Result(after=INTERVAL_SECONDS)


def _allocations(service: JSONObject) -> list[str]:
    spec = service.get("spec") or {}
    ports = [spec.get("healthCheckNodePort"), *(port.get("nodePort") for port in spec.get("ports") or ())]
    return sorted({str(value) for value in (*(spec.get("clusterIPs") or ()), *ports) if value and value != "None"})
