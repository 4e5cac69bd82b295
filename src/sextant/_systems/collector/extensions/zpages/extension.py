"""The ``/debug`` pages, which show the components, their pipelines and their status."""

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from html import escape
from typing import Any, Final

import msgspec

from sextant._shared.foundation.component import Host
from sextant._shared.wire.http.messages import Response
from sextant._systems.collector.component import Settings
from sextant._systems.collector.introspection import Overview
from sextant._systems.collector.net.config import HTTPServerConfig
from sextant._systems.collector.net.servers import HTTPEndpoint, IncomingRequest

_STYLE: Final = (
    "body{font:14px sans-serif;margin:2em}td,th{text-align:left;padding:2px 12px 2px 0}th{border-bottom:1px solid}"
)
_SECURITY: Final = [
    ("content-type", "text/html; charset=utf-8"),
    ("content-security-policy", "default-src 'none'; style-src 'unsafe-inline'"),
    ("x-content-type-options", "nosniff"),
]


class ZPagesConfig(HTTPServerConfig, frozen=True):
    """The zPages endpoint."""

    endpoint: str = "localhost:55679"
    expvar: dict[str, Any] = msgspec.field(default_factory=dict)

    def __post_init__(self) -> None:
        if not self.endpoint:
            raise ValueError('"endpoint" is required when using the "zpages" extension')


class ZPages:
    """Renders the collector's overview as HTML pages."""

    def __init__(self, config: ZPagesConfig, settings: Settings) -> None:
        self._overview = settings.overview
        self.http = HTTPEndpoint(config, settings, self._answer)

    async def start(self, host: Host) -> None:
        await self.http.start(host)

    async def stop(self) -> None:
        await self.http.stop()

    async def _answer(self, incoming: IncomingRequest) -> Response:
        pages = {
            "/debug/servicez": _service,
            "/debug/pipelinez": _pipelines,
            "/debug/extensionz": _extensions,
            "/debug/featurez": _features,
            "/debug/statusz": _statuses,
        }
        path = incoming.request.path.rstrip("/")
        if path in ("", "/debug"):
            return _page("zPages", [f'<p><a href="{page}">{page}</a></p>' for page in pages])
        make = pages.get(path)
        if make is None:
            return Response(404, [("content-type", "text/plain; charset=utf-8")], b"404 page not found\n")
        title, header, rows = make(self._overview())
        return _page(title, [_table(header, rows)])


type Page = tuple[str, Sequence[str], Iterable[Sequence[str]]]


def _service(overview: Overview) -> Page:
    started = datetime.fromtimestamp(overview.started, UTC).isoformat(timespec="seconds")
    rows = [("Name", overview.name), ("Version", overview.version), ("Started", started)]
    return "Service", ("", ""), rows


def _pipelines(overview: Overview) -> Page:
    rows = [
        (
            view.name,
            str(view.mutates).lower(),
            *(", ".join(ids) for ids in (view.receivers, view.processors, view.exporters)),
        )
        for view in overview.pipelines
    ]
    return "Pipelines", ("FullName", "MutatesData", "Receivers", "Processors", "Exporters"), rows


def _extensions(overview: Overview) -> Page:
    return "Extensions", ("FullName",), [(name,) for name in overview.extensions]


def _features(overview: Overview) -> Page:
    return "Feature Gates", ("ID", "Enabled"), [(name, str(on).lower()) for name, on in sorted(overview.gates.items())]


def _statuses(overview: Overview) -> Page:
    rows = [
        (kind, id_, status.value, reason, datetime.fromtimestamp(at, UTC).isoformat(timespec="seconds"))
        for (kind, id_), (status, reason, at) in sorted(overview.statuses.items())
    ]
    return "Components", ("Kind", "ID", "Status", "Reason", "Since"), rows


def _table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [f"<tr>{''.join(f'<th>{escape(cell)}</th>' for cell in header)}</tr>"]
    lines += [f"<tr>{''.join(f'<td>{escape(cell)}</td>' for cell in row)}</tr>" for row in rows]
    return f"<table>{''.join(lines)}</table>"


def _page(title: str, parts: Iterable[str]) -> Response:
    text = f"<!doctype html><title>{title}</title><style>{_STYLE}</style><h1>{title}</h1>{''.join(parts)}"
    return Response(200, list(_SECURITY), text.encode())
