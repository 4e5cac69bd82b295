"""Refuses the certificates of removed nodes, and ends the watches that they have open."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import unauthorized
from sextant._shared.kube.kinds import removed_nodes
from sextant._shared.wire.http.messages import BodyStream, Reply, StreamingResponse
from sextant._systems.kubernetes.apiserver.objects.contract import WatchEvent
from sextant._systems.kubernetes.apiserver.request.context import ApiHandler, RequestContext
from sextant._systems.kubernetes.apiserver.request.user import UserInfo
from sextant._systems.kubernetes.apiserver.server import ApiServer


class NodeRevocation:
    """A middleware that follows the record of removed nodes. It has read it before the server's first request."""

    def __init__(self) -> None:
        self._epochs: dict[str, int] = {}
        self._watches: dict[BodyStream, UserInfo] = {}

    async def install(self, server: ApiServer) -> None:
        await server.registry.store_of("", "configmaps").observe(self._observe, with_old=False)
        # outermost, so that it sees who has authenticated and not whom they impersonate
        server.routes.middlewares.insert(0, lambda handler: partial(self._handle, handler))

    def _observe(self, event: WatchEvent) -> None:
        if (meta.namespace(event.object), meta.name(event.object)) != (
            removed_nodes.NAMESPACE,
            removed_nodes.CONFIG_MAP,
        ):
            return
        self._epochs = removed_nodes.recorded_epochs(None if event.type == "DELETED" else event.object)
        for stream in [stream for stream, user in self._watches.items() if self._is_revoked(user)]:
            stream.abort()

    def _is_revoked(self, user: UserInfo) -> bool:
        epoch = self._epochs.get(user.name.removeprefix(removed_nodes.USER_PREFIX))
        return epoch is not None and removed_nodes.epoch_in(user.groups) < epoch

    async def _handle(self, handler: ApiHandler, context: RequestContext) -> Reply:
        user = context.user
        if not user.name.startswith(removed_nodes.USER_PREFIX):
            return await handler(context)
        if self._is_revoked(user):
            name = user.name.removeprefix(removed_nodes.USER_PREFIX)
            raise unauthorized(
                f'the node "{name}" was removed or replaced, and this certificate revoked: it must join again'
            )
        reply = await handler(context)
        if isinstance(reply, StreamingResponse):
            return replace(reply, start=partial(self._start_watch, user, reply.start))
        return reply

    def _start_watch(self, user: UserInfo, start: Callable[[BodyStream], None], stream: BodyStream) -> None:
        def forget() -> None:
            self._watches.pop(stream, None)

        self._watches[stream] = user
        stream.on_closed(forget)
        start(stream)
        if self._is_revoked(user):  # while the request waited for the cache
            stream.abort()
