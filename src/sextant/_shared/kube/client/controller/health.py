"""An operator's health and metrics port: /healthz, /readyz and /metrics over plain HTTP."""

import asyncio
import logging
from collections.abc import Callable, Mapping
from typing import Any

from sextant._shared.foundation.exposition import process_lines
from sextant._shared.foundation.instruments import PROCESS
from sextant._shared.kube.client.controller import blocking, metrics
from sextant._shared.kube.client.controller.runner import Runner
from sextant._shared.wire.http.messages import Request, Response
from sextant._shared.wire.http.pages import StatusPages, metrics_page, text_page

PORT = 8081
logger = logging.getLogger("sextant.operator")


class Health:
    """The request handler of the health port. ``runners`` returns the operator's controllers by name."""

    def __init__(self, runners: Callable[[], Mapping[str, Runner]]) -> None:
        self.is_ready = False
        self.checks: list[Callable[[], Any]] = []
        self._runners = runners
        self._pages = StatusPages({"started": lambda: None if self.is_ready else "not started"})

    async def __call__(self, request: Request) -> Response:
        if request.path == "/metrics":
            lines = [*metrics.controller_lines(self._runners()), *PROCESS.lines(), *process_lines()]
            return metrics_page(lines + await asyncio.to_thread(metrics.authors_lines, lines))
        # The checks may rely on what the startup hooks set up.
        for check in self.checks if self.is_ready and request.path in ("/healthz", "/livez") else ():
            name = getattr(check, "__name__", "check")
            try:
                if await blocking.call(check) is not False:
                    continue
            except Exception:
                logger.exception("the health check %s failed", name)
            return text_page(500, f"[-]{name} failed: reason withheld\n")
        return await self._pages(request)
