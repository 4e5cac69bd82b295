"""Shortcuts for the work that the copy repeats for every pod. None of them changes a report."""

from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.patch import strategic_merge
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.events import EventRecorder, EventType
from sextant._shared.kube.client.resources import PODS, ResourceType
from sextant._shared.kube.client.rest import STRATEGIC_PATCH, RestClient
from sextant._systems.kubernetes.apiserver.direct_status import write_status
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource, ResourceRegistry
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.endpoints.slices import EndpointSliceController
from sextant._tools.plan.copy.mirror import SHARED_RESOURCES, Mirror

_ROUTINE_REASONS = frozenset(
    {"Created", "Pulled", "Scheduled", "Started", "SuccessfulCreate", "SuccessfulDelete"}
    | {"NodeNotReady", "TaintManagerEviction"}
)
_OFTEN_READ = (resources.CONFIGMAPS, resources.SECRETS)


class QuietRecorder(EventRecorder):
    """Passes events on to another recorder, except the routine ones, which explain no problem."""

    def __init__(self, client: RestClient, recorder: EventRecorder) -> None:
        super().__init__(client, "")
        self._recorder = recorder

    def event(
        self, obj: JSONObject, kind: EventType, reason: str, message: str, *, has_own_limit: bool = False
    ) -> None:
        if reason not in _ROUTINE_REASONS:
            self._recorder.event(obj, kind, reason, message, has_own_limit=has_own_limit)

    async def run(self) -> None:
        await self._recorder.run()


class SlicesOfServices(EndpointSliceController):
    """Follows Services but not pods: a report takes the endpoints of a selector from the pods themselves."""

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context, follows_pods=False)


class DirectClient(RestClient):
    """A controller's client that takes its most frequent requests straight to the store.

    A status is not validated and gets no field manager. One that a policy may judge, that conflicts or that comes with
    changed metadata takes the usual way.
    """

    def __init__(self, client: RestClient, registry: ResourceRegistry, mirror: Mirror) -> None:
        super().__init__(client.transport, client.user_agent, clock=client.clock, initial_list=client.initial_list)
        self._registry = registry
        self._mirror = mirror

    async def get(self, resource: Any, name: str, namespace: str = "", **options: str) -> Any:
        if options or resource not in _OFTEN_READ:
            return await super().get(resource, name, namespace, **options)
        await self.clock.sleep(0)
        return await self._registered(resource).store.get(namespace, name)

    async def create(self, resource: Any, obj: Any, *arguments: Any, **options: Any) -> Any:
        if resource == resources.CORE_EVENTS and obj["reason"] in _ROUTINE_REASONS:
            return obj  # the scheduler makes its own recorders
        return await super().create(resource, obj, *arguments, **options)

    async def update_status(self, resource: Any, obj: Any) -> Any:
        old = self._current(resource, meta.namespace(obj), meta.name(obj), obj["metadata"])
        written = old and await self._write_status(resource, old, obj["status"])
        return written or await super().update_status(resource, obj)

    async def patch(self, resource: Any, name: str, patch: Any, namespace: str = "", **options: Any) -> Any:
        is_status = resource == PODS and options == {"subresource": "status", "content_type": STRATEGIC_PATCH}
        if is_status and (old := self._current(PODS, namespace, name, patch.get("metadata", {}))):
            merged = strategic_merge.apply({"status": old.get("status", {})}, patch, self._registered(PODS).schema())
            if written := await self._write_status(PODS, old, merged["status"]):
                return written
        return await super().patch(resource, name, patch, namespace, **options)

    def _current(self, resource: ResourceType, namespace: str, name: str, metadata: JSONObject) -> JSONObject | None:
        """Return the stored object, if its status may be written directly by a request with this ``metadata``."""
        if resource not in SHARED_RESOURCES or self._mirror.has_status_policy:
            return None
        old = self._mirror.get(resource, namespace, name)
        return old if old and metadata.items() <= old["metadata"].items() else None

    async def _write_status(self, resource: ResourceType, old: JSONObject, status: JSONObject) -> JSONObject | None:
        return await write_status(self._registered(resource), old, status, self._mirror.observe)

    def _registered(self, resource: ResourceType) -> RegisteredResource:
        registered = self._registry.lookup(resource.group, resource.version, resource.plural)
        assert registered is not None, "built-in kinds are always served"
        return registered
