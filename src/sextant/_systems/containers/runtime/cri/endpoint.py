"""Dispatches CRI calls to the two services."""

import logging
from collections.abc import Awaitable, Callable

from sextant._shared.cri.api import IMAGES, RUNTIME, code_name
from sextant._shared.cri.server import handle_json
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.grpc import GrpcError, Status
from sextant._shared.wire.http.messages import Reply, Request
from sextant._systems.containers.runtime.cri.image_service import ImageService
from sextant._systems.containers.runtime.cri.runtime_service import RuntimeService
from sextant._systems.containers.runtime.errors import CRIError
from sextant._systems.containers.runtime.system.completion import complete

logger = logging.getLogger("sextant.runtime.cri")
# Half a start or stop is worse than one that nobody waits for.
_NEVER_CANCELLED = ("Run", "Create", "Start", "Stop", "Remove", "Update", "Import", "Release")


class Endpoint:
    """The CRI ``Backend`` of this runtime, which routes each RPC to the runtime or image service."""

    def __init__(self, runtime: RuntimeService, images: ImageService) -> None:
        self._runtime = runtime
        self._services: dict[str, object] = {RUNTIME: runtime, IMAGES: images}
        self._host: Host | None = None

    def run_in(self, host: Host) -> None:
        self._host = host

    @property
    def is_shutting_down(self) -> bool:
        return self._runtime.is_shutting_down

    async def handle(self, request: Request) -> Reply:
        if request.is_websocket:  # the streaming server's port may be in another network namespace than the client
            return await self._runtime.open_stream(request)
        return await handle_json(self, request)

    def subscribe(self, write: Callable[[JSONObject], None]) -> Callable[[], None]:
        return self._runtime.GetContainerEvents(write)

    async def call(self, service: str, method: str, request: JSONObject) -> JSONObject:
        found = getattr(self._services.get(service), method, None) if method[:1].isupper() else None
        if found is None:
            raise GrpcError(Status.UNIMPLEMENTED, f"method {method!r} of service {service!r} is not implemented")
        try:
            work: Awaitable[JSONObject] = found(request)
            return await (self._complete(work, method) if method.startswith(_NEVER_CANCELLED) else work)
        except CRIError as problem:
            logger.info("%s: %s: %s", method, problem.code, problem)
            raise GrpcError(Status[code_name(problem.code)], str(problem)) from problem
        except OSError as problem:
            logger.exception("%s failed", method)
            raise GrpcError(Status.INTERNAL, f"{method}: {problem}") from problem

    async def _complete(self, work: Awaitable[JSONObject], name: str) -> JSONObject:
        """Run ``work`` to completion even if the client disconnects."""
        assert self._host is not None, "run_in comes first"
        return await complete(self._host, work, name)
