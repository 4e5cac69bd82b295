"""The dependency proxy's routes in the registry: ``/go/`` and ``/pypi/simple/``."""

from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol
from urllib.parse import unquote

from sextant._shared.images.registry.api import file_response
from sextant._shared.images.registry.audit import AuditLog
from sextant._shared.images.registry.dependencies.download import Download
from sextant._shared.images.registry.dependencies.errors import ChecksumError, MissingError, ProxyError
from sextant._shared.images.registry.dependencies.retrieval import Retrieval, Served
from sextant._shared.images.registry.dependencies.rules import GO, PYPI, Rules
from sextant._shared.wire.http.messages import Request, Response

PREFIXES = {GO: "/go/", PYPI: "/pypi/simple/"}
_OPTIONS = {GO: "--go-upstream", PYPI: "--python-upstream"}
_MAX_PATH = 1024


class Ecosystem(Protocol):
    async def answer(self, path: str, retrieval: Retrieval) -> Served: ...


@dataclass(frozen=True, slots=True)
class DependencyProxy:
    ecosystems: dict[str, Ecosystem]
    rules: Rules
    audit: AuditLog

    async def answer(self, request: Request, user: str) -> Response | None:
        """Answer a request for a dependency; return None for any other. An ecosystem that is off answers 501."""
        name = next((name for name, prefix in PREFIXES.items() if request.path.startswith(prefix)), None)
        if name is None:
            return None
        if name not in self.ecosystems:
            return _text(501, f"this registry was started without {_OPTIONS[name]}")
        if request.method not in ("GET", "HEAD"):
            return _text(405, "dependencies can only be read")
        if request.path == PREFIXES[name]:
            return _text(200, f"a caching proxy for {name}; it does not list its packages")
        client = {"user": user, "address": request.peer.address}
        retrieval = Retrieval(name, self.rules, self.audit, client, ",".join(request.headers.get_all("accept")))
        try:
            served = await self.ecosystems[name].answer(_path_of(request, PREFIXES[name]), retrieval)
        except ProxyError as refusal:
            if isinstance(refusal, ChecksumError):
                retrieval.record_rejection(refusal)
            return _text(refusal.status, str(refusal))
        headers = [("content-type", served.content_type)]
        if isinstance(served.content, Path):
            return file_response(request, served.content, headers)
        if isinstance(served.content, Download):
            headers += [] if served.content.size is None else [("content-length", str(served.content.size))]
            return Response(200, headers, _follow(served.content, retrieval))
        return Response(200, [*headers, ("vary", "accept")], served.content)


async def _follow(download: Download, retrieval: Retrieval) -> AsyncIterator[bytes]:
    """Yield a download's pieces. If it fails, the server logs why and breaks the connection."""
    try:
        async for piece in download.pieces():
            yield piece
    except ChecksumError as refusal:
        retrieval.record_rejection(refusal)
        raise


def _path_of(request: Request, prefix: str) -> str:
    if len(request.path) > _MAX_PATH:
        raise MissingError(f"the path has more than {_MAX_PATH} characters")
    return unquote(request.path.removeprefix(prefix))


def _text(status: int, message: str) -> Response:
    return Response(status, [("content-type", "text/plain; charset=utf-8")], f"{message}\n".encode(errors="replace"))
