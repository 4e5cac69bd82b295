"""The reconcile loop of the facades. Its key is that of a Compose service's headless Service."""

from http import HTTPStatus

import msgspec

from sextant.api._containers import CONTAINER_LABEL, DROPPED_ANNOTATION, FACADE_LABEL, is_facade
from sextant.api._facades import FACADE_ANNOTATION, WITHHELD_NAME, WITHHELD_NAMESPACE, Outline
from sextant.api._projects import DEFINITION_PREFIX, PROJECT_LABEL
from sextant.apimachinery import meta
from sextant.apimachinery.status import suppress_status
from sextant.client._facades import FACADE_TYPES
from sextant.client.cache.informer import Deleted, EventHandler, last_state
from sextant.client.controller.runner import Result, Runner
from sextant.client.lookup import find
from sextant.client.resources import CONFIGMAPS, DEPLOYMENTS, JOBS, PODS, SERVICES
from sextant.client.rest import DeleteOptions
from sextant.controllers._facades import outlines, status
from sextant.controllers._facades.objects import facades_of
from sextant.controllers._facades.status import Run
from sextant.controllers.context import ControllerContext
from sextant.foundation.jsonio import JSONObject

_NAME_LABEL = "app.kubernetes.io/name"
_BY_SERVICE = "compose-service"
_BY_PROJECT = "compose-project"
_VACANT_SECONDS = 5.0
"""How long the name of a deleted facade stays free, so that whoever has deleted it can use the name."""
_WITHHELD_SECONDS = 600.0
_RETRY_SECONDS = 5.0
_PODLESS_SECONDS = 15.0
"""How long a service keeps its facades without a pod. Docker's Compose may have replaced or removed its containers."""


class FacadeController:
    """Keeps the facades of each Compose service that has containers. It never changes an object that is no facade."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._clock = context.clock
        self.runner = Runner("compose-facade", self.sync, context.clock, concurrency=context.concurrency("facade"))
        self._vacant: dict[str, tuple[str, float]] = {}
        """By key, the UID of a Service whose facade somebody has deleted, and when the facade may come back."""
        self._own_deletions: set[str] = set()
        self._podless_since: dict[str, float] = {}
        informers = {kind: context.informers.informer(resource) for kind, resource in FACADE_TYPES.items()}
        self._stores = {kind: informer.store for kind, informer in informers.items()}
        for informer in informers.values():
            informer.store.add_index(_BY_SERVICE, _described_service)
            self.runner.add_handler(informer, EventHandler(on_delete=self._note_deletion))
            self.runner.watch(informer, self._concerned_services)
        self._services = self._stores[SERVICES.kind]
        self._services.add_index(_BY_PROJECT, _project_key)
        pods = context.informers.informer(PODS)
        self._pods = pods.store
        self._pods.add_index(_BY_SERVICE, _service_of_pod)
        self.runner.add_handler(pods, EventHandler(on_add=self._note_new_run))
        self.runner.watch(pods, _service_of_pod)

    async def run(self) -> None:
        if await find(self._client, CONFIGMAPS, WITHHELD_NAME, WITHHELD_NAMESPACE):  # the rollback is over
            await self._client.delete(CONFIGMAPS, WITHHELD_NAME, WITHHELD_NAMESPACE)
        await self.runner.run()

    def _concerned_services(self, obj: JSONObject) -> list[str]:
        """Return the service that a facade describes, or whose facade would have the name of another object."""
        if is_facade(obj):
            return _described_service(obj)
        namespace, name = meta.namespace(obj), meta.name(obj)
        if _has_containers(obj):  # what it awaits may become a Job
            return [f"{namespace}/{one}" for one in (name, *outlines.awaited_to_complete([obj]))]
        keys = (f"{namespace}/{one}" for one in (name, name.rsplit("-", 2)[0]))
        return [key for key in keys if _has_containers(self._services.get(key) or {})]

    def _note_deletion(self, deleted: Deleted) -> None:
        obj = last_state(deleted)
        if meta.uid(obj) in self._own_deletions:
            self._own_deletions.remove(meta.uid(obj))
        elif is_facade(obj):
            self._vacant[_described_service(obj)[0]] = _owner_uid(obj), self._clock.monotonic() + _VACANT_SECONDS

    def _note_new_run(self, pod: JSONObject, _is_initial: bool) -> None:
        for key in _service_of_pod(pod):
            self._vacant.pop(key, None)

    async def sync(self, key: str) -> Result | None:
        service = self._services.get(key) or {}
        runs, wanted, patience = [], [], 0.0
        if _has_containers(service) and (outline := await self._outline_of(service)):
            selector = service["spec"]["selector"].items()
            own = (pod for pod in self._pods.by_index(_BY_SERVICE, key) if selector <= meta.labels(pod).items())
            runs = status.latest_runs(own)
            patience = self._patience_left(key, has_pods=bool(runs))
            if runs or patience:
                # While a container is being replaced it has no pod, and 0 of 0 would count as rolled out.
                wanted = facades_of(service, outline, replicas=max(len(runs), 1))
        elif _has_containers(service):
            return Result(after=_RETRY_SECONDS)
        else:
            self._vacant.pop(key, None)
            self._podless_since.pop(key, None)
        names = {(facade["kind"], meta.name(facade)) for facade in wanted}
        for kind, store in self._stores.items():
            for live in store.by_index(_BY_SERVICE, key):
                if (kind, meta.name(live)) not in names:
                    await self._delete(kind, live)
        delays = [await self._sync_facade(facade, runs) for facade in wanted]
        return Result(after=min(filter(None, [*delays, patience]), default=0.0))

    def _patience_left(self, key: str, *, has_pods: bool) -> float:
        """Return the seconds for which a service without pods still has facades, or 0."""
        if has_pods:
            self._podless_since.pop(key, None)
            return 0.0
        now = self._clock.monotonic()
        return max(0.0, self._podless_since.setdefault(key, now) + _PODLESS_SECONDS - now)

    async def _outline_of(self, service: JSONObject) -> Outline | None:
        outline = outlines.written_outline(service)
        if outline is None:
            name = DEFINITION_PREFIX + meta.name(service)
            definition = await find(self._client, CONFIGMAPS, name, meta.namespace(service))
            if definition is None:
                return None
            outline = outlines.inferred_outline(definition)
        project = self._services.by_index(_BY_PROJECT, _project_key(service)[0])
        is_awaited = meta.name(service) in outlines.awaited_to_complete(project)
        return msgspec.structs.replace(outline, is_job=outline.is_job or is_awaited)

    async def _sync_facade(self, wanted: JSONObject, runs: list[Run]) -> float:
        """Bring one facade up to date, and return the seconds after which it is due again, or 0."""
        kind = wanted["kind"]
        live = self._stores[kind].get(meta.key_of(wanted))
        if live and (_described_service(live) != _described_service(wanted) or meta.deletion_timestamp(live)):
            return 0
        if live and self._must_be_replaced(live, wanted, runs):
            await self._delete(kind, live)
            live = None
        if live is None:
            if delay := await self._seconds_before_creation(wanted):
                return delay
            live = await self._client.create(FACADE_TYPES[kind], wanted)
        if kind == DEPLOYMENTS.kind:
            return await self._sync_deployment(live, wanted, runs)
        if kind == JOBS.kind:
            await self._sync_job(live, runs)
        return 0

    def _must_be_replaced(self, live: JSONObject, wanted: JSONObject, runs: list[Run]) -> bool:
        if _owner_uid(live) != _owner_uid(wanted):
            return True
        if _digest(live) != _digest(wanted):
            can_be_patched = (
                wanted["kind"] == DEPLOYMENTS.kind and live["spec"]["selector"] == wanted["spec"]["selector"]
            )
            return not can_be_patched
        if wanted["kind"] != JOBS.kind:
            return False
        return status.needs_new_job(live.get("status") or {}, status.job_status(live, runs, self._clock.now()))

    async def _seconds_before_creation(self, wanted: JSONObject) -> float:
        """Return 0 if a facade may be made now, or else the seconds after which to ask again."""
        (key,) = _described_service(wanted)
        owner, until = self._vacant.get(key, ("", 0.0))
        if owner == _owner_uid(wanted) and (seconds := until - self._clock.monotonic()) > 0:
            return seconds
        if marker := await find(self._client, CONFIGMAPS, WITHHELD_NAME, WITHHELD_NAMESPACE):
            age = self._clock.now() - meta.parse_rfc3339(marker["metadata"]["creationTimestamp"])
            if age < _WITHHELD_SECONDS:
                return _RETRY_SECONDS
        # The cache may still have a Service that was withdrawn to make room for real workloads.
        service = await find(self._client, SERVICES, meta.labels(wanted)[FACADE_LABEL], meta.namespace(wanted))
        is_current = service and _has_containers(service) and meta.uid(service) == _owner_uid(wanted)
        return 0 if is_current else _RETRY_SECONDS

    async def _sync_deployment(self, live: JSONObject, wanted: JSONObject, runs: list[Run]) -> float:
        if _digest(live) != _digest(wanted):
            metadata = {"uid": meta.uid(live), "annotations": meta.annotations(wanted)}
            patch = {"metadata": metadata, "spec": wanted["spec"]}
            live = await self._client.patch(DEPLOYMENTS, meta.name(live), patch, meta.namespace(live))
        current, seconds_left = status.deployment_status(live, runs, self._clock.now())
        if not _shows(live, current):
            await self._client.update_status(DEPLOYMENTS, {**live, "status": current})
        return seconds_left

    async def _sync_job(self, live: JSONObject, runs: list[Run]) -> None:
        current = status.job_status(live, runs, self._clock.now())
        if not status.outcome_of(live.get("status") or {}) and not _shows(live, current):
            await self._client.update_status(JOBS, {**live, "status": current})

    async def _delete(self, kind: str, live: JSONObject) -> None:
        if meta.deletion_timestamp(live):
            return
        self._own_deletions.add(meta.uid(live))
        options = DeleteOptions("Background", uid=meta.uid(live))
        with suppress_status(HTTPStatus.NOT_FOUND):
            await self._client.delete(FACADE_TYPES[kind], meta.name(live), meta.namespace(live), options=options)


def _has_containers(service: JSONObject) -> bool:
    """Whether an object is the headless Service of a Compose service that Docker's engine runs."""
    is_marked = DROPPED_ANNOTATION in meta.annotations(service) and PROJECT_LABEL in meta.labels(service)
    is_headless = is_marked and service["spec"].get("clusterIP") == "None" and bool(service["spec"].get("selector"))
    return is_headless and not meta.deletion_timestamp(service)


def _project_key(service: JSONObject) -> list[str]:
    return [f"{meta.namespace(service)}/{meta.labels(service)[PROJECT_LABEL]}"] if _has_containers(service) else []


def _described_service(obj: JSONObject) -> list[str]:
    return [f"{meta.namespace(obj)}/{meta.labels(obj)[FACADE_LABEL]}"] if is_facade(obj) else []


def _service_of_pod(pod: JSONObject) -> list[str]:
    labels = meta.labels(pod)
    is_replica = CONTAINER_LABEL in labels and PROJECT_LABEL in labels and _NAME_LABEL in labels
    return [f"{meta.namespace(pod)}/{labels[_NAME_LABEL]}"] if is_replica else []


def _owner_uid(facade: JSONObject) -> str:
    return str((meta.controller_of(facade) or {}).get("uid", ""))


def _digest(facade: JSONObject) -> str:
    return meta.annotations(facade).get(FACADE_ANNOTATION, "")


def _shows(live: JSONObject, current: JSONObject) -> bool:
    return status.comparable(live.get("status") or {}) == status.comparable(current)
