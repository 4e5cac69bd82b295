"""Routing tables for subresources, virtual resources, non-resource paths and middleware."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from sextant._shared.wire.http.messages import Reply
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource
from sextant._systems.kubernetes.apiserver.request.context import ApiHandler, RequestContext
from sextant._systems.kubernetes.apiserver.request.delegates import Delegates

type SubresourceHandler = Callable[[RequestContext, RegisteredResource], Awaitable[Reply]]


@dataclass(slots=True)
class Routes:
    """The routing tables in which the server's features register their handlers.

    - ``subresources`` maps (group, plural, subresource) to a handler, and takes precedence over the built-in "status".
      The plural "*" matches every resource of the group, and ("*", "*", name) every resource.
    - ``resources`` maps (group, plural) to the handler of all verbs of a virtual resource, which is not stored
      (reviews, token requests). ``namespaced`` lists those that are namespaced.
    - ``paths`` holds non-resource paths. An entry ending in "/" is a prefix, and the longest match wins.
    - ``middlewares``, such as impersonation, run between authentication and authorization, the first one outermost.
    - ``readiness`` holds the named /readyz checks. Each returns None if it passes, otherwise the reason.
    - ``collectors`` render further families of /metrics at each scrape.
    - ``unserved`` holds each ``group/version/plural[/subresource]`` that discovery leaves out.
    """

    subresources: dict[tuple[str, str, str], SubresourceHandler] = field(default_factory=dict)
    resources: dict[tuple[str, str], ApiHandler] = field(default_factory=dict)
    namespaced: set[tuple[str, str]] = field(default_factory=set)
    paths: dict[str, ApiHandler] = field(default_factory=dict)
    middlewares: list[Callable[[ApiHandler], ApiHandler]] = field(default_factory=list)
    readiness: dict[str, Callable[[], str | None]] = field(default_factory=dict)
    delegates: Delegates = field(default_factory=Delegates)
    collectors: list[Callable[[], Awaitable[list[str]]]] = field(default_factory=list)
    unserved: frozenset[str] = frozenset()

    def subresource(self, group: str, plural: str, name: str) -> SubresourceHandler | None:
        for key in ((group, plural, name), (group, "*", name), ("*", "*", name)):
            if key in self.subresources:
                return self.subresources[key]
        return None

    def path(self, path: str) -> ApiHandler | None:
        """Return the handler of a non-resource path: an exact match, else the longest prefix entry, else None."""
        if path in self.paths:
            return self.paths[path]
        prefixes = (entry for entry in self.paths if entry.endswith("/") and path.startswith(entry))
        best = max(prefixes, key=len, default=None)
        return self.paths[best] if best is not None else None
