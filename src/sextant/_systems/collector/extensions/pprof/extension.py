"""The ``/debug/pprof`` endpoints: profiles of the running collector, and the stacks of its asyncio tasks."""

import asyncio
import io

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.path_access import OutputFile
from sextant._shared.wire.http.messages import Response
from sextant._systems.collector.component import Settings
from sextant._systems.collector.extensions.pprof.sampling import Sampler, encode
from sextant._systems.collector.net.config import HTTPServerConfig
from sextant._systems.collector.net.servers import HTTPEndpoint, IncomingRequest

MAX_SECONDS = 300.0


class PprofConfig(HTTPServerConfig, frozen=True):
    """The pprof endpoint. The other keys configure Go's runtime and have no effect here."""

    endpoint: str = "localhost:1777"
    block_profile_fraction: int = 0
    mutex_profile_fraction: int = 0
    save_to_file: OutputFile[str] = ""


class Pprof:
    """Serves the profiles that ``go tool pprof http://localhost:1777/debug/pprof/profile`` requests."""

    def __init__(self, config: PprofConfig, settings: Settings) -> None:
        self._clock = settings.clock
        self._is_sampling = False
        self.http = HTTPEndpoint(config, settings, self._answer)

    async def start(self, host: Host) -> None:
        await self.http.start(host)

    async def stop(self) -> None:
        await self.http.stop()

    async def _answer(self, incoming: IncomingRequest) -> Response:
        path = incoming.request.path.rstrip("/")
        if path == "/debug/pprof/profile":
            return await self._profile(incoming.request.query().get("seconds", ["30"])[0])
        plain = [("content-type", "text/plain; charset=utf-8")]
        if path == "/debug/pprof/goroutine":
            return Response(200, plain, _tasks().encode())
        if path == "/debug/pprof":
            text = "profile?seconds=30  processor time, for go tool pprof\ngoroutine  what each task waits for\n"
            return Response(200, plain, text.encode())
        return Response(404, plain, b"404 page not found\n")

    async def _profile(self, text: str) -> Response:
        plain = [("content-type", "text/plain; charset=utf-8")]
        try:
            seconds = float(text)
        except ValueError:
            seconds = -1.0
        if not 0 < seconds <= MAX_SECONDS:
            return Response(400, plain, f"invalid seconds: want a number up to {MAX_SECONDS:g}\n".encode())
        if self._is_sampling:
            return Response(500, plain, b"Could not enable CPU profiling: cpu profiling already in use\n")
        self._is_sampling = True
        sampler, began = Sampler(), self._clock.now()
        sampler.start()
        try:
            await self._clock.sleep(seconds)
        finally:
            stacks = await asyncio.to_thread(sampler.stop)
            self._is_sampling = False
        return Response(200, [("content-type", "application/octet-stream")], encode(stacks, began, seconds))


def _tasks() -> str:
    """Return the stack of every task."""
    output = io.StringIO()
    for task in sorted(asyncio.all_tasks(), key=lambda task: task.get_name()):
        output.write(f"task {task.get_name()}\n")
        task.print_stack(file=output)
        output.write("\n")
    return output.getvalue()
