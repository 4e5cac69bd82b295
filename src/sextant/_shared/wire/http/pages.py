"""Standard server endpoints: health, readiness, metrics and plain-text errors."""

from collections.abc import Callable, Iterable, Mapping, Sequence

from sextant._shared.foundation.exposition import process_lines
from sextant._shared.wire.http.messages import Request, Response

Check = Callable[[], str | None]
"""A health check. It returns None if healthy, otherwise the reason."""


def text_page(status: int, text: str) -> Response:
    """Return a plain-text response that browsers will not sniff as another content type."""
    headers = [("content-type", "text/plain; charset=utf-8"), ("x-content-type-options", "nosniff")]
    return Response(status, headers, text.encode())


def not_found() -> Response:
    return text_page(404, "404 page not found\n")


def metrics_page(lines: Iterable[str]) -> Response:
    """Return a ``/metrics`` response whose body is ``lines``, in the Prometheus text format."""
    body = "".join(f"{line}\n" for line in lines).encode()
    return Response(200, [("content-type", "text/plain; version=0.0.4; charset=utf-8")], body)


def health_page(path: str, query: Mapping[str, Sequence[str]], checks: Mapping[str, Check]) -> Response:
    """Serve a Kubernetes-style health endpoint, such as ``/readyz`` or ``/readyz/CHECK``.

    ``?verbose`` and ``?exclude=CHECK`` are supported.
    """
    page, _, single = path.strip("/").partition("/")
    if single:
        if single not in checks:
            return not_found()
        problem = checks[single]()
        return text_page(500, f"internal server error: {problem}") if problem else text_page(200, "ok")
    excluded = {name for value in query.get("exclude", ()) for name in value.split(",")}
    failed = {name for name, check in checks.items() if name not in excluded and check()}
    if not failed and "verbose" not in query:
        return text_page(200, "ok")
    lines = [_check_line(name, failed=name in failed, excluded=name in excluded) for name in checks]
    verdict = f"{page} check {'failed' if failed else 'passed'}"
    return text_page(500 if failed else 200, "\n".join([*lines, verdict, ""]))


def _check_line(name: str, *, failed: bool, excluded: bool) -> str:
    if excluded:
        return f"[+]{name} excluded: ok"
    return f"[-]{name} failed: reason withheld" if failed else f"[+]{name} ok"


class StatusPages:
    """A handler of ``/livez``, ``/healthz``, ``/readyz`` and ``/metrics``.

    All else is 404, so it can be a server's last route.
    """

    def __init__(self, ready: Mapping[str, Check] | None = None, metrics: Callable[[], Iterable[str]] = tuple) -> None:
        live: dict[str, Check] = {"ping": lambda: None}
        self._checks = {"livez": live, "healthz": live, "readyz": {**live, **(ready or {})}}
        self._metrics = metrics

    async def __call__(self, request: Request) -> Response:
        if request.path == "/metrics":
            return metrics_page([*self._metrics(), *process_lines()])
        checks = self._checks.get(request.path.strip("/").partition("/")[0])
        return not_found() if checks is None else health_page(request.path, request.query(), checks)
