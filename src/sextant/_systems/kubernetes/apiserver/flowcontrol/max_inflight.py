"""The limits on concurrent requests without priority and fairness. Upstream counterpart: ``WithMaxInFlightLimit``."""

from functools import partial

from sextant._shared.kube.apimachinery import status
from sextant._shared.wire.http.messages import Reply
from sextant._systems.kubernetes.apiserver.request.classes import MUTATING, READ_ONLY, is_long_running, request_kind
from sextant._systems.kubernetes.apiserver.request.context import ApiHandler, RequestContext
from sextant._systems.kubernetes.apiserver.request.user import IN_PROCESS


class MaxInFlight:
    """A middleware that answers 429 past a limit, except to ``system:masters``. A limit of 0 is none."""

    def __init__(self, read_only: int, mutating: int) -> None:
        self._free = {kind: limit for kind, limit in ((READ_ONLY, read_only), (MUTATING, mutating)) if limit}

    def __call__(self, handler: ApiHandler) -> ApiHandler:
        return partial(self._handle, handler)

    async def _handle(self, handler: ApiHandler, context: RequestContext) -> Reply:
        kind = request_kind(context.info)
        if kind not in self._free or is_long_running(context.info) or context.request.peer.address == IN_PROCESS:
            return await handler(context)
        if not self._free[kind]:
            if "system:masters" in context.user.groups:
                return await handler(context)
            context.is_terminated = True
            raise status.too_many_requests("Too many requests, please try again later.")
        self._free[kind] -= 1
        try:
            return await handler(context)
        finally:
            context.finish_with(partial(self._release, kind))

    def _release(self, kind: str) -> None:
        self._free[kind] += 1
