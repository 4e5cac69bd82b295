"""The web UI: static files from the package, which call the API from the browser."""

import html
from importlib.resources import files
from pathlib import Path
from typing import Final
from urllib.parse import unquote

from sextant.wire.http.dispatch import plain
from sextant.wire.http.messages import Reply, Request, Response

PAGES: Final = frozenset(
    [
        "/query",
        "/graph",
        "/alerts",
        "/rules",
        "/targets",
        "/status",
        "/service-discovery",
        "/config",
        "/flags",
        "/tsdb-status",
        "/runtime-info",
    ]
)
_TYPES: Final = {
    ".css": "text/css; charset=utf-8",
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".json": "application/json",
    ".png": "image/png",
    ".svg": "image/svg+xml",
}
_POLICY: Final = "default-src 'self'; img-src 'self' data:; frame-ancestors 'self'"


class Pages:
    """Serves the web UI. ``user_assets`` is an optional directory served under ``/user``."""

    def __init__(self, title: str, prefix: str, user_assets: str = "") -> None:
        self._assets = files("sextant.metrics") / "assets"
        page = (self._assets / "index.html").read_text()
        self._page = (
            page.replace("{{base}}", html.escape(f"{prefix}/")).replace("{{title}}", html.escape(title)).encode()
        )
        self._prefix = prefix
        self._user_assets = Path(user_assets).resolve() if user_assets else None

    async def __call__(self, request: Request) -> Reply:
        path = request.path.removeprefix(self._prefix) or "/"
        if request.method not in ("GET", "HEAD"):
            return plain(405, "Method Not Allowed", [("allow", "GET, HEAD")])
        if path == "/":
            return Response(302, [("location", f"{self._prefix}/query")])
        if path in PAGES or path.rstrip("/") in PAGES:
            return Response(200, [("content-type", _TYPES[".html"]), ("content-security-policy", _POLICY)], self._page)
        kind = _TYPES.get(Path(path).suffix)
        if path.startswith("/assets/") and kind and path.count("/") == 2:
            found = self._assets / path.removeprefix("/assets/")
            if found.is_file():
                return Response(200, [("content-type", kind), ("cache-control", "no-cache")], found.read_bytes())
        if path.startswith("/user/") and self._user_assets is not None:
            return self._user_file(unquote(path.removeprefix("/user/")))
        return plain(404, "404 page not found")

    def _user_file(self, name: str) -> Response:
        assert self._user_assets is not None
        found = (self._user_assets / name).resolve()
        if not found.is_relative_to(self._user_assets) or not found.is_file():
            return plain(404, "404 page not found")
        kind = _TYPES.get(found.suffix, "application/octet-stream")
        return Response(200, [("content-type", kind)], found.read_bytes())
