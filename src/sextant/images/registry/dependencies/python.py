"""Python's simple repository API. A file is cached only if it has the SHA-256 that the upstream's index gives it."""

import asyncio
import re
from html import escape
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import quote, quote_plus, unquote, urldefrag, urljoin

import msgspec
from packaging.utils import canonicalize_name, parse_wheel_filename
from packaging.version import Version

from sextant.images.registry.dependencies.cache import DependencyCache, write_pieces
from sextant.images.registry.dependencies.errors import ChecksumError, MissingError, ProxyError
from sextant.images.registry.dependencies.retrieval import Retrieval, Served
from sextant.images.registry.dependencies.upstream import Upstream

_REQUEST = re.compile(r"(?P<project>[A-Za-z0-9][A-Za-z0-9._-]*+)(?:/(?P<file>[^/]*))?")
_ACCEPT = "application/vnd.pypi.simple.v1+json, text/html;q=0.1"
_SOURCE_ARCHIVE = re.compile(r"(.+?)\.(?:tar\.(?:gz|bz2|xz)|tgz|tar|zip)")
_SHA256 = re.compile(r"[0-9a-f]{64}")


class _File(msgspec.Struct, frozen=True, rename="kebab"):
    filename: str
    url: str
    hashes: dict[str, str]
    requires_python: str | None = None
    yanked: bool | str | None = False

    @property
    def sha256(self) -> str:
        return digest if _SHA256.fullmatch(digest := self.hashes.get("sha256", "").lower()) else ""


class _Page(msgspec.Struct, frozen=True):
    files: list[_File]


class PythonProxy:
    """Serves ``PROJECT/`` and ``PROJECT/FILE``."""

    def __init__(self, upstream: Upstream, cache: DependencyCache, max_bytes: int) -> None:
        self._upstream = upstream
        self._cache = cache
        self._max_bytes = max_bytes

    async def answer(self, path: str, retrieval: Retrieval) -> Served:
        if (found := _REQUEST.fullmatch(path)) is None:
            raise MissingError(f"{path!r:.200} is neither a project nor one of its files")
        project, name = canonicalize_name(found["project"]), found["file"]
        retrieval.require(project)
        if not name:
            page = await asyncio.to_thread(_render, project, await self._files(project), retrieval)
            return Served(page, "text/html; charset=utf-8")
        if not (version := _version_of(project, name)):
            raise MissingError(f"{name!r:.200} is neither a wheel nor a source distribution")
        retrieval.require(project, version)
        file = await self._cache.immutable(
            f"pypi/{project}/{name}", lambda file: self._download(project, name, file, retrieval)
        )
        retrieval.record("pull", file=name)
        return Served(file, "application/octet-stream")

    async def _files(self, project: str) -> list[_File]:
        async def read() -> bytes:
            page, url = await self._upstream.read(f"{self._upstream.url}{project}/", _ACCEPT)
            return msgspec.json.encode(await asyncio.to_thread(parse_page, page, url))

        return msgspec.json.decode(await self._cache.listing(f"pypi/{project}/", read), type=list[_File])

    async def _download(self, project: str, name: str, file: Path, retrieval: Retrieval) -> None:
        listed = next((one for one in await self._files(project) if one.filename == name), None)
        if listed is None:
            raise MissingError(f"the upstream's page of {project} has no {name}")
        if not listed.sha256:
            raise ChecksumError(f"the upstream's index gives no SHA-256 for {name}")
        digest = await write_pieces(file, self._upstream.stream(listed.url, self._max_bytes))
        if digest != listed.sha256:
            raise ChecksumError(f"checksum mismatch: {name} has the SHA-256 {digest}, its index says {listed.sha256}")
        await retrieval.record_fetch(file=name, checksum=f"sha256:{digest}", verified_by=self._upstream.url)


def parse_page(page: bytes, url: str) -> list[_File]:
    """Return the files on a project's page, which is JSON or HTML, with absolute URLs."""
    try:
        if page.lstrip().startswith(b"{"):
            files = msgspec.json.decode(page, type=_Page).files
        else:
            parser = _Links()
            parser.feed(page.decode(errors="replace"))
            files, url = parser.files, urljoin(url, parser.base)
        safe = "%/:?&=@+,;~[]!$'()*"
        return [msgspec.structs.replace(one, url=quote(urldefrag(urljoin(url, one.url)).url, safe)) for one in files]
    except (msgspec.DecodeError, ValueError, AssertionError) as problem:  # html.parser asserts on bad declarations
        raise ProxyError(f"{url} is not a page of the simple repository API: {problem}") from problem


class _Links(HTMLParser):
    def __init__(self) -> None:
        super().__init__()
        self.files: list[_File] = []
        self.base = ""

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        given = dict(attrs)
        url, _, fragment = (given.get("href") or "").partition("#")
        if tag == "base":
            self.base = self.base or url
        elif tag == "a" and url:
            name, (algorithm, _, digest) = unquote(url.partition("?")[0].rpartition("/")[2]), fragment.partition("=")
            yanked = "data-yanked" in given and (given["data-yanked"] or True)
            self.files.append(_File(name, url, {algorithm: digest}, given.get("data-requires-python"), yanked))


def _version_of(project: str, filename: str) -> str:
    """Return the version in the name of a project's wheel or source distribution; "" for any other name.

    The version of a source distribution may have dashes. As for pip, it is all that follows the project's name.
    """
    try:
        if not (archive := _SOURCE_ARCHIVE.fullmatch(filename)):
            return str(parse_wheel_filename(filename)[1])
        splits = ((archive[1][: dash.start()], archive[1][dash.end() :]) for dash in re.finditer("-", archive[1]))
        return str(Version(next((rest for name, rest in splits if canonicalize_name(name) == project), "")))
    except ValueError:
        return ""


def _render(project: str, files: list[_File], retrieval: Retrieval) -> bytes:
    """Write a project's page. A denied version is marked as yanked, so that installers choose another.

    Its link carries the reason, because pip shows only the URL of a download that is refused.
    """
    lines = ['<!DOCTYPE html>\n<meta name="pypi:repository-version" content="1.0">', f"<title>{project}</title>"]
    for file in files:
        if "/" not in file.filename and (version := _version_of(project, file.filename)):
            refusal, link = retrieval.refusal(project, version), f"/pypi/simple/{project}/{quote(file.filename)}"
            link += f"?{quote_plus(refusal, ':')}" if refusal else ""
            link += f"#sha256={file.sha256}" if file.sha256 else ""
            attributes = {"href": link, "data-requires-python": file.requires_python}
            if yanked := refusal or file.yanked:
                attributes["data-yanked"] = "yanked upstream" if yanked is True else yanked
            text = " ".join(f'{name}="{escape(value)}"' for name, value in attributes.items() if value)
            lines.append(f"<a {text}>{escape(file.filename)}</a><br>")
    return "\n".join(lines).encode(errors="replace")
