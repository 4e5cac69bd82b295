"""/livez, /readyz, /healthz, /version and /metrics."""

import platform
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Protocol, runtime_checkable

import orjson

from sextant import __version__
from sextant._shared.foundation.exposition import family, process_lines
from sextant._shared.foundation.instruments import PROCESS
from sextant._shared.kube.apimachinery import status
from sextant._shared.kube.kinds.versions.profile import DEFAULT_PROFILE
from sextant._shared.wire.http.messages import Reply, Response
from sextant._shared.wire.http.pages import Check, health_page, metrics_page
from sextant._shared.wire.http.server import Stats
from sextant._systems.etcd.engine import EngineStatus
from sextant._systems.etcd.stats import StoreStats
from sextant._systems.kubernetes.apiserver.request.context import ApiHandler, RequestContext
from sextant._systems.kubernetes.apiserver.request.stats import RequestStats

KUBERNETES_VERSION = DEFAULT_PROFILE.git_version


class Health:
    """A health endpoint such as /readyz, with its named checks. ``/<path>/<check>`` runs a single check."""

    def __init__(self, path: str, checks: Mapping[str, Check]) -> None:
        self.path = path
        self._checks = checks

    async def __call__(self, ctx: RequestContext) -> Reply:
        page = health_page(ctx.info.path, ctx.query, self._checks)
        if page.status == 404:
            raise status.page_not_found()
        return page


async def version(_ctx: RequestContext, git_version: str = KUBERNETES_VERSION) -> Reply:
    """Serve /version with the Kubernetes version whose API is implemented, since clients parse it."""
    major, minor, _ = git_version.removeprefix("v").split(".")
    document = {
        "major": major,
        "minor": minor,
        "gitVersion": f"{git_version}+sextant.{__version__}",
        "gitCommit": "",
        "gitTreeState": "",
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "",
        "compiler": platform.python_implementation().lower(),
        "platform": f"linux/{_architecture()}",
    }
    return Response(200, [("content-type", "application/json")], orjson.dumps(document, option=orjson.OPT_INDENT_2))


def metrics(
    stats: RequestStats,
    watchers: Callable[[], Mapping[str, int]],
    transport: Stats,
    engine: object = None,
    collectors: Sequence[Callable[[], Awaitable[list[str]]]] = (),
    git_version: str = KUBERNETES_VERSION,
) -> ApiHandler:
    """Return the /metrics handler, which uses the Prometheus text format and kube-apiserver's metric names.

    ``watchers`` returns the number of open watches per resource, and ``transport`` holds the HTTP server's statistics.
    The metrics of ``engine``, if it is an embedded store, and of other components in this process are included.
    """

    async def serve(_ctx: RequestContext) -> Reply:
        lines = stats.lines()
        lines.append("# TYPE apiserver_longrunning_requests gauge")
        lines += [
            f'apiserver_longrunning_requests{{resource="{resource}",verb="WATCH"}} {count}'
            for resource, count in sorted(watchers().items())
            if count
        ]
        lines += family("kubernetes_build_info", "gauge", "The API's version.", f'{{git_version="{git_version}"}} 1')
        lines += [*transport.exposition(), *PROCESS.lines(), *process_lines()]
        if isinstance(engine, _Embedded):
            lines += await _store_lines(engine)
        for collect in collectors:
            lines += await collect()
        return metrics_page(lines)

    return serve


@runtime_checkable
class _Embedded(Protocol):
    """The interface through which /metrics reads an embedded store, which has no metrics endpoint of its own."""

    measures: StoreStats

    async def status(self) -> EngineStatus: ...


async def _store_lines(store: _Embedded) -> list[str]:
    found, measures = await store.status(), store.measures
    return [
        *family("etcd_mvcc_db_total_size_in_bytes", "gauge", "Size of the store's files.", found.size_bytes),
        *family("etcd_mvcc_db_total_size_in_use_in_bytes", "gauge", "The part in use.", found.size_in_use_bytes),
        *family("etcd_server_quota_backend_bytes", "gauge", "The store's quota.", found.quota_bytes),
        *family("etcd_debugging_mvcc_current_revision", "gauge", "The newest revision.", found.revision),
        *family("etcd_server_proposals_committed_total", "gauge", "Writes made durable.", measures.committed),
        *family("etcd_server_proposals_failed_total", "counter", "Writes that failed.", measures.failed),
        *measures.commit_seconds.lines("etcd_disk_wal_fsync_duration_seconds", "Time of a commit."),
    ]


def _architecture() -> str:
    return {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine(), platform.machine())
