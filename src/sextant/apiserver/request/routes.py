"""Routing tables for subresources, virtual resources, non-resource paths and middleware."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from sextant.apiserver.objects.resources import RegisteredResource
from sextant.apiserver.request.context import ApiHandler, RequestContext
from sextant.apiserver.request.delegates import Delegates
from sextant.wire.http.messages import Reply

SubresourceHandler = Callable[[RequestContext, RegisteredResource], Awaitable[Reply]]


@dataclass(slots=True)
class Routes:
    """The routing tables in which the server's features register their handlers.

    ``subresources``: (group, plural, subresource) -> handler, asked before the core's own "status"; the plural "*"
    serves the subresource of every resource of the group, ("*", "*", name) of every resource. ``resources``: (group,
    plural) -> handler for virtual resources without a store (reviews, token requests); it sees every verb.
    ``namespaced``: those of them that are asked for within a namespace. ``paths``: non-resource paths; an entry ending
    in "/" serves everything below it, the longest match wins. ``middlewares`` wrap the handler after authentication and
    before authorization, first one outermost (impersonation). ``readiness``: named checks of /readyz; each returns None
    when good, else the reason.
    """

    subresources: dict[tuple[str, str, str], SubresourceHandler] = field(default_factory=dict)
    resources: dict[tuple[str, str], ApiHandler] = field(default_factory=dict)
    namespaced: set[tuple[str, str]] = field(default_factory=set)
    paths: dict[str, ApiHandler] = field(default_factory=dict)
    middlewares: list[Callable[[ApiHandler], ApiHandler]] = field(default_factory=list)
    readiness: dict[str, Callable[[], str | None]] = field(default_factory=dict)
    delegates: Delegates = field(default_factory=Delegates)

    def subresource(self, group: str, plural: str, name: str) -> SubresourceHandler | None:
        for key in ((group, plural, name), (group, "*", name), ("*", "*", name)):
            if key in self.subresources:
                return self.subresources[key]
        return None

    def path(self, path: str) -> ApiHandler | None:
        """The handler of a non-resource path."""
        if path in self.paths:
            return self.paths[path]
        prefixes = (entry for entry in self.paths if entry.endswith("/") and path.startswith(entry))
        best = max(prefixes, key=len, default=None)
        return self.paths[best] if best is not None else None
