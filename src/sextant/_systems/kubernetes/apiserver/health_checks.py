"""The checks of /livez, /healthz and /readyz, and their results at /metrics/slis."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from sextant._shared.foundation.exposition import process_lines
from sextant._shared.foundation.instruments import Meter
from sextant._shared.wire.http.messages import Reply
from sextant._shared.wire.http.pages import Check, metrics_page
from sextant._systems.kubernetes.apiserver.health import Health
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.routes import Routes

_PAGES: Final = ("livez", "healthz", "readyz")


class HealthChecks:
    """Serves the checks in ``routes.readiness``. ``refresh`` is awaited first, for those that must ask the store."""

    def __init__(self, routes: Routes, refresh: Callable[[], Awaitable[None]] | None) -> None:
        self._routes = routes
        self._refresh = refresh
        self._meter = meter = Meter()
        self._last = meter.gauge("kubernetes_healthcheck", "The last result of a check.", "name", "type")
        self._total = meter.counter("kubernetes_healthchecks_total", "Results of checks.", "name", "status", "type")

    def install(self) -> None:
        paths = self._routes.paths
        for page in _PAGES:
            paths[f"/{page}"] = paths[f"/{page}/"] = partial(self._serve, page)
        paths["/metrics/slis"] = self._slis

    async def _serve(self, page: str, ctx: RequestContext) -> Reply:
        checks = {name: check for name, check in self._routes.readiness.items() if _is_on_page(name, page)}
        if ctx.info.path.strip("/") == page:
            if page == "livez":
                checks.pop("etcd", None)  # a restart does not bring the store back
            checks = {name: partial(self._counted, page, name, check) for name, check in checks.items()}
        if self._refresh and "etcd" in checks:
            await self._refresh()
        return await Health(f"/{page}", checks)(ctx)

    def _counted(self, page: str, name: str, check: Check) -> str | None:
        problem = check()
        self._last.set(0 if problem else 1, name, page)
        self._total.inc(name, "error" if problem else "success", page)
        return problem

    async def _slis(self, _ctx: RequestContext) -> Reply:
        started = [line for line in process_lines() if "process_start_time_seconds" in line]
        return metrics_page([*self._meter.lines(), *started])


def _is_on_page(check: str, page: str) -> bool:
    return page == "readyz" or check in {"ping", "etcd"} or check.startswith("poststarthook/")
