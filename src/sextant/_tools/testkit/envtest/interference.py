"""Which built-in components wrote a suite's objects. Under envtest's own binaries none does, and suites rely on it.

A suite's objects are those created over the network. The built-in components are the clients in this process.
"""

from collections import defaultdict
from contextvars import ContextVar
from itertools import islice

from sextant._shared.foundation.terminal import escape_terminal
from sextant._shared.wire.http.messages import Reply
from sextant._systems.kubernetes.apiserver.objects.verbs import Commit
from sextant._systems.kubernetes.apiserver.request.context import ApiHandler, RequestContext
from sextant._systems.kubernetes.apiserver.request.user import IN_PROCESS
from sextant._systems.kubernetes.apiserver.server import ApiServer

_EXAMPLES = 3
_REQUEST: ContextVar[RequestContext | None] = ContextVar("writing_request", default=None)


class Interference:
    """Records committed writes as they happen, since a suite has deleted most of its objects when it ends."""

    def __init__(self) -> None:
        self._suite_keys: set[bytes] = set()
        self._written: defaultdict[str, dict[str, None]] = defaultdict(dict)

    def install(self, server: ApiServer) -> None:
        server.routes.middlewares.append(_remember_request)
        server.builder.commit_observers.append(self._observe)

    def summary(self, *, is_api_only: bool) -> str:
        """Return a paragraph with each writer and its last objects, or "" if there was none."""
        if not self._written:
            return ""
        lines = ["Built-in components that envtest does not run wrote the suite's objects:"]
        for writer, objects in sorted(self._written.items()):
            more = f" and {len(objects) - _EXAMPLES} more" if len(objects) > _EXAMPLES else ""
            lines.append(escape_terminal(f"  {writer}: {', '.join(islice(reversed(objects), _EXAMPLES))}{more}"))
        advice = "leave them out of --builtin-controllers and --nodes" if is_api_only else "add --api-only"
        return "\n".join([*lines, f"If the suite does not expect that, {advice}."])

    def _observe(self, commit: Commit) -> None:
        if (context := _REQUEST.get()) is not None:
            if context.request.peer.address != IN_PROCESS:
                if commit.old is None:
                    self._suite_keys.add(commit.key)
            elif commit.key in self._suite_keys:
                self._written[_component(context.user.name)][_object_name(commit)] = None
        if commit.new is None:
            self._suite_keys.discard(commit.key)


def _remember_request(handler: ApiHandler) -> ApiHandler:
    async def handle(context: RequestContext) -> Reply:
        token = _REQUEST.set(context)
        try:
            return await handler(context)
        finally:
            _REQUEST.reset(token)

    return handle


def _component(user: str) -> str:
    return "kubelet" if user.startswith("system:node:") else user.rpartition(":")[2]


def _object_name(commit: Commit) -> str:
    *_, namespace, name = commit.key.decode().split("/")
    place = f" in {namespace}" if commit.resource.namespaced else ""
    return f"{commit.resource.kind.lower()}/{name}{place}"
