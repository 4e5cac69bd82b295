"""Routes an authorized request to the handler of its resource, subresource or path."""

import re
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from sextant._shared.foundation.instruments import PROCESS
from sextant._shared.kube.apimachinery import status
from sextant._shared.kube.apimachinery.gvk import GroupResource
from sextant._shared.wire.http.messages import Reply
from sextant._systems.kubernetes.apiserver.handlers import delete, patch, read, watch, write
from sextant._systems.kubernetes.apiserver.handlers.options import HandlerDependencies
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource, ResourceRegistry
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.path import RequestInfo
from sextant._systems.kubernetes.apiserver.request.routes import Routes

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

_OLD_FORMS = frozenset({"watch", "proxy"})
_OF_OBJECTS = frozenset({"update", "patch"})
# Parts of an object with an endpoint of their own beside /status: read as the whole object, written for their part.
_PARTS = {
    ("certificates.k8s.io", "certificatesigningrequests", "approval"),
    ("", "pods", "ephemeralcontainers"),
    ("", "pods", "resize"),
}
_DEPRECATED = PROCESS.gauge(
    "apiserver_requested_deprecated_apis",
    "Deprecated APIs that were asked for.",
    "group",
    "version",
    "resource",
    "removed_release",
)
_REMOVAL = re.compile(r"unavailable in v(\d+\.\d+)")
_STATUS_VERBS = frozenset({"get", "update", "patch"})


class Dispatcher:
    """Routes an authorized request to the handler of its resource, subresource or path. It ends the handler chain."""

    def __init__(
        self,
        registry: ResourceRegistry,
        routes: Routes,
        environment: HandlerDependencies,
        min_watch_seconds: float = watch.MINIMUM_TIMEOUT_SECONDS,
    ) -> None:
        self._registry = registry
        self._routes = routes
        self._environment = environment
        self._plain: dict[str, Callable[[RequestContext, RegisteredResource], Awaitable[Reply]]] = {
            "get": read.get,
            "list": read.list_,
            "watch": partial(watch.watch, min_seconds=min_watch_seconds),
        }
        self._writing: dict[
            str, Callable[[RequestContext, RegisteredResource, HandlerDependencies], Awaitable[Reply]]
        ] = {
            "create": write.create,
            "update": write.update,
            "patch": patch.patch,
            "delete": delete.delete,
            "deletecollection": delete.delete_collection,
        }

    async def __call__(self, ctx: RequestContext) -> Reply:
        info = ctx.info
        delegate = self._routes.delegates.for_path(ctx.request.path)
        if delegate is not None:
            return await delegate.handle(ctx)
        if not info.is_resource:
            handler = self._routes.path(info.path)
            if handler is None:
                raise status.page_not_found()
            return await handler(ctx)
        if info.verb in _OLD_FORMS and (info.verb == "proxy" or info.subresource):
            # /watch/ before a subresource, and /proxy/ before anything: authorized as another verb than what would be
            # done.
            raise status.page_not_found()
        virtual = self._routes.resources.get((info.group, info.resource))
        if virtual is not None and not info.subresource:
            if info.namespace and (info.group, info.resource) not in self._routes.namespaced:
                raise status.page_not_found()
            return await virtual(ctx)
        registered = self._registry.lookup(info.group, info.version, info.resource)
        if registered is None:
            raise status.page_not_found()
        if registered.deprecation:
            ctx.warn(registered.deprecation)
            removal = _REMOVAL.search(registered.deprecation)
            _DEPRECATED.set(1, info.group, info.version, info.resource, removal[1] if removal else "")
        if _names_itself(info):
            # Authorization sees a namespace inside itself; storage has it at the cluster scope, like all namespaces.
            ctx.info = replace(info, namespace="")
        elif info.namespace and not registered.resource.namespaced:
            # A right within one namespace, asked for something that belongs to none.
            raise status.page_not_found()
        if info.subresource:
            return await self._subresource(ctx, registered)
        return await self._resource(ctx, registered)

    async def _resource(self, ctx: RequestContext, registered: RegisteredResource) -> Reply:
        info, resource = ctx.info, registered.resource
        is_misplaced = (
            info.is_collection if info.verb in _OF_OBJECTS else info.verb == "create" and not info.is_collection
        )
        if info.verb not in resource.verbs or is_misplaced:
            raise self._unsupported(ctx)
        if resource.namespaced and not info.namespace and (info.verb == "create" or not info.is_collection):
            raise self._unsupported(ctx) if info.verb == "create" else status.page_not_found()
        if info.verb in self._plain:
            return await self._plain[info.verb](ctx, registered)
        return await self._writing[info.verb](ctx, registered, self._environment)

    async def _subresource(self, ctx: RequestContext, registered: RegisteredResource) -> Reply:
        info, resource = ctx.info, registered.resource
        handler = self._routes.subresource(info.group, info.resource, info.subresource)
        if handler is not None:
            return await handler(ctx, registered)
        is_part = (info.group, info.resource, info.subresource) in _PARTS
        if len(info.parts) == 3 and ((resource.has_status and info.subresource == "status") or is_part):
            if info.verb not in _STATUS_VERBS:
                raise self._unsupported(ctx)
            if info.verb == "get":
                return await read.get(ctx, registered)
            return await self._writing[info.verb](ctx, registered, self._environment)
        if (info.group, info.resource, info.subresource, info.verb) == ("", "namespaces", "finalize", "update"):
            return await write.update(ctx, registered, self._environment)
        raise status.page_not_found()

    def _unsupported(self, ctx: RequestContext) -> status.StatusError:
        error = status.method_not_supported(GroupResource(ctx.info.group, ctx.info.resource), ctx.info.verb)
        error.status["message"] = "the server does not allow this method on the requested resource"
        return error


def _names_itself(info: RequestInfo) -> bool:
    """Whether the path names a Namespace object, whose name is in the namespace position of the URL."""
    return info.resource == "namespaces" and len(info.parts) > 1 and info.parts[1] == info.namespace
