"""An operator's health and metrics port: /healthz, /readyz and /metrics over plain HTTP."""

import logging
from collections.abc import Callable, Mapping
from typing import Any

from sextant._shared.foundation.exposition import family, label_text
from sextant._shared.foundation.instruments import PROCESS
from sextant._shared.kube.client.controller import blocking
from sextant._shared.kube.client.controller.runner import Runner
from sextant._shared.wire.http.messages import Request, Response
from sextant._shared.wire.http.pages import StatusPages, text_page

PORT = 8081
logger = logging.getLogger("sextant.operator")


class Health:
    """The request handler of the health port. ``runners`` returns the operator's controllers by name."""

    def __init__(self, runners: Callable[[], Mapping[str, Runner]]) -> None:
        self.is_ready = False
        self.checks: list[Callable[[], Any]] = []
        self._runners = runners
        self._pages = StatusPages({"started": lambda: None if self.is_ready else "not started"}, self._metrics)

    async def __call__(self, request: Request) -> Response:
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

    def _metrics(self) -> list[str]:
        stats = {label_text([("controller", name)]): runner.stats for name, runner in self._runners().items()}
        started = (f"{labels} {counts.reconciled}" for labels, counts in stats.items())
        failed = (f"{labels} {counts.failed}" for labels, counts in stats.items())
        return [
            *family("controller_runtime_reconcile_total", "counter", "Reconciles started.", *started),
            *family("controller_runtime_reconcile_errors_total", "counter", "Reconciles that failed.", *failed),
            *PROCESS.lines(),
        ]
