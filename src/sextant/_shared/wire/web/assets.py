"""Serves the static files of a web page: its own, and under ``ui/`` the shared components and libraries."""

import os
import re
from pathlib import Path
from typing import Final

import orjson

from sextant._shared.wire.http.messages import Request, Response

PAGES_VARIABLE: Final = "SEXTANT_PAGES"
"""The environment variable with the addresses of a cluster's web pages, as ``NAME=URL`` pairs separated by commas.

``sextant up`` sets it, and each page links to the others.
"""

CONTENT_TYPES: Final = {
    ".css": "text/css; charset=utf-8",
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".json": "application/json",
    ".png": "image/png",
    ".svg": "image/svg+xml",
}
_NAME: Final = re.compile(r"(?:[\w-]{1,64}/){0,4}[\w-]{1,64}\.[a-z]{1,4}", re.ASCII)
_SHARED: Final = Path(__file__).parent


def asset(directory: Path, name: str, request: Request) -> Response | None:
    """Return the file ``name`` of a page whose own files are in ``directory``, or None if there is none.

    Browsers revalidate the file on each use, so an upgrade never mixes old and new modules.
    """
    kind = CONTENT_TYPES.get(Path(name).suffix)
    if kind is None or not _NAME.fullmatch(name):
        return None
    headers = [("content-type", kind), ("x-content-type-options", "nosniff"), ("cache-control", "no-cache")]
    if name == "ui/pages.json":
        return Response(200, headers, orjson.dumps(_pages()))
    file = (_SHARED if name.startswith("ui/") else directory) / name
    if not file.is_file():
        return None
    status = file.stat()
    tag = f'"{status.st_ctime_ns:x}-{status.st_size:x}"'
    if request.headers.get("if-none-match") == tag:
        return Response(304, [*headers, ("etag", tag)])
    return Response(200, [*headers, ("etag", tag)], file.read_bytes())


def _pages() -> dict[str, str]:
    pairs = (entry.partition("=") for entry in os.environ.get(PAGES_VARIABLE, "").split(","))
    return {name: url for name, _, url in pairs if url.startswith(("http://", "https://"))}
