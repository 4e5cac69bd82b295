"""Serves an extension's resources through the API server's generic handlers."""

import logging
import random
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol, TypeGuard, runtime_checkable

import msgspec
import orjson

from sextant._shared.foundation.component import Host, Status
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import status
from sextant._shared.kube.apimachinery.gvk import GroupResource
from sextant._shared.kube.client.controller.custom import printer_columns
from sextant._shared.kube.client.controller.structural import schema_of
from sextant._shared.kube.kinds.kinds import Resource, Subresource
from sextant._shared.wire.http.messages import Reply
from sextant._systems.kubernetes.apiserver.admission.chain import CONNECT, AdmissionChain
from sextant._systems.kubernetes.apiserver.cache.watchers import WatchTimers
from sextant._systems.kubernetes.apiserver.crd.columns import CustomColumns
from sextant._systems.kubernetes.apiserver.crd.serving import CompiledVersion, CustomStrategy, resource_of
from sextant._systems.kubernetes.apiserver.discovery import Discovery
from sextant._systems.kubernetes.apiserver.handlers.dispatch import Dispatcher
from sextant._systems.kubernetes.apiserver.handlers.options import HandlerDependencies
from sextant._systems.kubernetes.apiserver.objects.builder import ResourceBuilder
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource, ResourceRegistry
from sextant._systems.kubernetes.apiserver.openapi.definitions import describe
from sextant._systems.kubernetes.apiserver.openapi.documents import document_v2, document_v3
from sextant._systems.kubernetes.apiserver.openapi.handler import OpenAPI
from sextant._systems.kubernetes.apiserver.request.authorization import Authorizer
from sextant._systems.kubernetes.apiserver.request.body import read_body
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.delegates import Delegate, ListedResource
from sextant._systems.kubernetes.apiserver.request.path import VERB_OF_METHOD
from sextant._systems.kubernetes.apiserver.request.replies import JSON, bytes_reply
from sextant._systems.kubernetes.apiserver.request.routes import Routes
from sextant._systems.kubernetes.apiserver.request.served import ServedResources
from sextant._systems.kubernetes.extension.admission import configurable_plugins
from sextant._systems.kubernetes.extension.group import ApiGroup, Call, Source
from sextant._systems.kubernetes.extension.mirror import Mirror, call

if TYPE_CHECKING:  # sextant-client has no API server
    from sextant._systems.kubernetes.apiserver.server import ApiServer

_log = logging.getLogger("sextant.extension")


class GroupHandler:
    """Serves authorized requests for an extension API group, including discovery and OpenAPI.

    Its background tasks run on ``host``. Writes pass through ``admission``.
    """

    def __init__(
        self, group: ApiGroup, authorizer: Authorizer, host: Host, admission: AdmissionChain | None = None
    ) -> None:
        self._admission = admission or AdmissionChain(())
        self.routes = Routes()
        self._group = group
        self._host = host
        self._registry = ResourceRegistry()
        self._timers = WatchTimers(host.clock)
        self._mirrors: dict[str, Mirror] = {}
        self._schemas: dict[str, JSONObject] = {}
        self._dispatch = Dispatcher(
            self._registry, self.routes, HandlerDependencies(self._admission, authorizer.authorize)
        )
        served = ServedResources(self._registry, self.routes)
        self._discovery = Discovery(served, str)
        self._discovery.install(self.routes)
        OpenAPI(served, self._schema, group.version).install(self.routes)

    async def start(self) -> None:
        self._host.spawn(self._timers.run(), name="watch timers")
        for source in self._group.sources:
            registered = self._register(source)
            await registered.store.kind.cache.ready()
            if source.poll_seconds:
                self._host.spawn(self._poll(registered, source.poll_seconds), name=f"polling {source.plural}")

    def close(self) -> None:
        for registered in self._registry.all():
            registered.store.kind.close()

    async def __call__(self, context: RequestContext) -> Reply:
        mirror = self._mirrors.get(context.info.resource)
        if mirror is not None and not (context.info.verb == "list" and context.param("continue")):
            await mirror.refresh()
        return await self._dispatch(context)

    def delegate(self) -> Delegate:
        name, version = self._group.name, self._group.version
        described = [
            describe(registered.resource, self._schema(registered.resource)) for registered in self._registry.all()
        ]
        rows = msgspec.convert(self._discovery.resource_list(name, version)["resources"], tuple[ListedResource, ...])
        v2, v3 = (orjson.dumps(make(described, self._schema, version)) for make in (document_v2, document_v3))
        return Delegate(name, version, self, rows, openapi_v2=v2, openapi_v3=v3)

    def _schema(self, resource: Resource) -> JSONObject:
        return self._schemas[resource.plural]

    def _register(self, source: Source[Any]) -> RegisteredResource:
        host, resource = self._host, _resource(self._group, source)
        schema = self._schemas[source.plural] = schema_of(source.kind)
        schema["properties"]["metadata"] = {"type": "object"}
        mirror = self._mirrors[source.plural] = Mirror(self._group, source, host.clock)
        builder = ResourceBuilder(
            mirror, host.clock, self._timers, lambda work, name: host.spawn(work, name=name), random.SystemRandom()
        )
        columns = CustomColumns(printer_columns(source.columns, schema["properties"]))
        registered = builder.custom(
            resource,
            schema=CompiledVersion({"schema": {"openAPIV3Schema": schema}}).schema,
            strategy=CustomStrategy({}, namespaced=source.namespaced, has_status=False),
            columns=columns.columns,
            row=columns.row,
            storage_version=resource.api_version,
        )
        self._registry.add(registered)
        for name in source.subresources:
            self.routes.subresources[resource.group, source.plural, name] = partial(
                _subresource, source, self._admission
            )
        return registered

    async def _poll(self, registered: RegisteredResource, seconds: float) -> None:
        async for attempt in every(
            seconds,
            "poll for watchers",
            self._host.clock,
            _log,
            complaint=f"watchers of {registered.group_resource} wait",
        ):
            with attempt:
                if registered.store.kind.hub.watcher_count:
                    await self._mirrors[registered.resource.plural].refresh()


@runtime_checkable
class InProcessServer(Protocol):
    server: ApiServer


def can_mount(endpoint: object) -> TypeGuard[InProcessServer]:
    """Whether the ``apiserver`` endpoint runs in this process, so that an API group can be served inside it."""
    return isinstance(endpoint, InProcessServer)


class Mounted:
    """A Component that serves an extension API group inside an API server of the same process.

    An APIService for the same group version takes precedence.
    """

    def __init__(self, group: ApiGroup, endpoint: InProcessServer) -> None:
        self._group = group
        self._server = endpoint.server
        self._handler: GroupHandler | None = None

    async def start(self, host: Host) -> None:
        admission = configurable_plugins(self._server.admission)
        self._handler = GroupHandler(self._group, self._server.chain.authorizer, host, admission)
        await self._handler.start()
        self._server.routes.delegates.mount(self._handler.delegate())
        host.report(Status.READY)

    async def stop(self) -> None:
        if self._handler is not None:
            self._server.routes.delegates.unmount(self._group.name, self._group.version)
            self._handler.close()


def _resource(group: ApiGroup, source: Source[Any]) -> Resource:
    kind = source.kind.__name__
    names = {"kind": kind, "plural": source.plural, "shortNames": source.short}
    spec = {"group": group.name, "names": names, "scope": "Namespaced" if source.namespaced else "Cluster"}
    subresources = tuple(
        Subresource(name, group.name, group.version, kind, tuple(VERB_OF_METHOD[method] for method in methods))
        for name, methods in source.subresources.items()
    )
    plain = resource_of({"spec": spec}, {"name": group.version, "storage": True})
    return replace(plain, verbs=source.verbs, subresources=subresources)


async def _subresource(
    source: Source[Any], admission: AdmissionChain, context: RequestContext, registered: RegisteredResource
) -> Reply:
    info, user, method = context.info, context.user, context.request.method
    function = source.subresources[info.subresource].get(method)
    if function is None:
        raise status.method_not_supported(GroupResource(info.group, f"{info.resource}/{info.subresource}"), info.verb)
    stored = await registered.store.get(info.namespace, info.name)
    if method != "GET":
        await admission.hooks(context, registered).admit(CONNECT, stored)
    obj = msgspec.convert(stored, source.kind)
    query = {name: context.param(name) for name in context.query}
    answer = await call(function, obj, Call(user.name, user.groups, method, query, await read_body(context)))
    if isinstance(answer, str):
        return bytes_reply(answer.encode(), "text/plain; charset=utf-8")
    if isinstance(answer, bytes):
        return bytes_reply(answer, "application/octet-stream")
    return bytes_reply(msgspec.json.encode(answer), JSON)
