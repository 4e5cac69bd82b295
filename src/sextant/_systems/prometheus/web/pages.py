"""The web UI: static files from the package, which call the API from the browser."""

import html
from pathlib import Path
from typing import Final
from urllib.parse import unquote

from sextant._shared.wire.http.dispatch import plain
from sextant._shared.wire.http.messages import Reply, Request, Response
from sextant._shared.wire.web.assets import CONTENT_TYPES, asset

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
_POLICY: Final = "default-src 'self'; img-src 'self' data:; frame-ancestors 'self'"


class Pages:
    """Serves the web UI. ``user_assets`` is an optional directory served under ``/user``."""

    def __init__(self, title: str, prefix: str, user_assets: str = "") -> None:
        self._assets = Path(__file__).parents[1] / "assets"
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
            return Response(
                200, [("content-type", CONTENT_TYPES[".html"]), ("content-security-policy", _POLICY)], self._page
            )
        if path.startswith("/assets/") and (found := asset(self._assets, path.removeprefix("/assets/"), request)):
            return found
        if path.startswith("/user/") and self._user_assets is not None:
            return self._user_file(unquote(path.removeprefix("/user/")))
        return plain(404, "404 page not found")

    def _user_file(self, name: str) -> Response:
        assert self._user_assets is not None
        found = (self._user_assets / name).resolve()
        if not found.is_relative_to(self._user_assets) or not found.is_file():
            return plain(404, "404 page not found")
        kind = CONTENT_TYPES.get(found.suffix, "application/octet-stream")
        return Response(200, [("content-type", kind)], found.read_bytes())
